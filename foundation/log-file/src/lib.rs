//! An append-only file with size-based rotation, for the access log and the audit log.
//!
//! Another program may rename or delete the file, and during an in-place upgrade two processes write it. So each write looks at the path.
#![forbid(unsafe_code)]

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// How much a log may take of its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The size at which the file is renamed to `PATH.1`, that to `PATH.2`, and so on. A link or a device is never renamed.
    pub max_bytes: u64,
    /// The number of rotated files to keep.
    pub kept_files: u32,
    /// The free space of the file system that a write must leave.
    pub reserved_bytes: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            max_bytes: 128 << 20,
            kept_files: 7,
            reserved_bytes: 0,
        }
    }
}

/// The users who may read a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Only its owner. A missing directory is created likewise.
    Owner,
    /// The users that the umask admits.
    Umask,
}

/// A log file and its rotated predecessors, of which `PATH.1` is the newest.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    /// `None` until a full or read-only disk allows opening it.
    file: Option<File>,
    limits: Limits,
    readers: Readers,
}

impl LogFile {
    /// Opens or creates the file. A full or read-only disk must not keep a node from serving, so then each write tries again.
    ///
    /// # Errors
    /// The file cannot be opened for another reason.
    pub fn open(path: &Path, limits: Limits, readers: Readers) -> io::Result<LogFile> {
        let mut log = LogFile {
            path: path.to_owned(),
            file: None,
            limits,
            readers,
        };
        match log.current().map(drop) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                tracing::error!(%error, path = %path.display(), "failed to open a log; retrying with each entry");
            }
            result => result?,
        }
        Ok(log)
    }

    /// Appends whole lines in one write, and rotates first if they do not fit.
    ///
    /// # Errors
    /// Nothing was written, because the disk has failed or has too little free space.
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let (length, limits) = (lines.len() as u64, self.limits);
        let size = self.current()?.1.len();
        if size > 0 && size.saturating_add(length) > limits.max_bytes && self.path.symlink_metadata()?.is_file() {
            self.rotate()?;
        }
        let (mut file, before) = self.current()?;
        if limits.reserved_bytes > 0 && before.is_file() {
            let disk = rustix::fs::fstatvfs(file)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < limits.reserved_bytes.saturating_add(length) {
                let message = format!("its disk has less than {} bytes free", limits.reserved_bytes);
                return Err(io::Error::new(ErrorKind::StorageFull, message));
            }
        }
        // The part that fitted on a full disk would spoil the next line.
        file.write_all(lines).inspect_err(|_| drop(file.set_len(before.len())))
    }

    /// Creates the file again if it has been renamed or deleted, for the programs that follow it.
    pub fn reopen(&mut self) {
        // The next write reports a failure.
        drop(self.current());
    }

    /// The file that the path names. If that cannot be created, the renamed one serves on.
    fn current(&mut self) -> io::Result<(&File, Metadata)> {
        let identity = |file: Metadata| (file.dev(), file.ino());
        let named = self.path.metadata().ok().map(identity);
        let file = match self.file.take() {
            Some(file) if named == Some(identity(file.metadata()?)) => file,
            Some(renamed) => self.create().unwrap_or(renamed),
            None => self.create()?,
        };
        let metadata = file.metadata()?;
        Ok((self.file.insert(file), metadata))
    }

    fn create(&self) -> io::Result<File> {
        let mut options = OpenOptions::new();
        if self.readers == Readers::Owner {
            options.mode(0o600);
            // Without systemd, nothing else creates /var/log/guideway.
            if let Some(directory) = self.path.parent() {
                DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            }
        }
        options.create(true).append(true).open(&self.path)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let kept = self.limits.kept_files;
        // The audit log's entries must survive a crash. For an access log, the wait would cost lines.
        if let Some(file) = self.file.take().filter(|_| self.readers == Readers::Owner) {
            file.sync_data()?;
        }
        ignore_not_found(std::fs::remove_file(numbered(&self.path, kept)))?;
        (0..kept).rev().try_for_each(|number| {
            ignore_not_found(std::fs::rename(
                numbered(&self.path, number),
                numbered(&self.path, number + 1),
            ))
        })
    }
}

/// A log's path after `number` rotations.
pub fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 0 {
        name.push(format!(".{number}"));
    }
    PathBuf::from(name)
}

/// A file may not exist yet, or another program may have removed it.
fn ignore_not_found(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests;
