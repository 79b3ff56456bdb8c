//! An append-only file with size-based rotation.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Only the owner may read the audit log.
const MODE: u32 = 0o600;

/// A log file and its rotated predecessors, of which `PATH.1` is the newest.
pub(super) struct RotatedFile {
    path: PathBuf,
    /// `None` until a full or read-only disk allows opening it.
    file: Option<File>,
    bytes: u64,
    max_bytes: u64,
    kept: u32,
}

impl RotatedFile {
    pub(super) fn open(path: &Path, max_bytes: u64, kept: u32) -> io::Result<RotatedFile> {
        let mut rotated = RotatedFile {
            path: path.to_owned(),
            file: None,
            bytes: 0,
            max_bytes,
            kept,
        };
        match rotated.file() {
            Err(error) if !is_unwritable(&error) => return Err(error),
            Err(error) => {
                tracing::error!(%error, path = %path.display(), "failed to open the audit log; retrying with each entry")
            }
            Ok(_) => {}
        }
        Ok(rotated)
    }

    /// Appends a line, rotating first if it does not fit.
    pub(super) fn append(&mut self, line: &str) -> io::Result<()> {
        let length = u64::try_from(line.len()).unwrap_or(u64::MAX).saturating_add(1);
        self.file()?;
        if self.bytes > 0 && self.bytes.saturating_add(length) > self.max_bytes {
            self.rotate()?;
        }
        // Write line and newline together, so that a crash cannot separate them.
        let mut file = self.file()?;
        let before = file.metadata()?.len();
        // The part that fitted on a full disk would spoil the next entry.
        file.write_all(format!("{line}\n").as_bytes())
            .inspect_err(|_| drop(file.set_len(before)))?;
        self.bytes = self.bytes.saturating_add(length);
        Ok(())
    }

    fn file(&mut self) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                // Without systemd, nothing else creates /var/log/guideway.
                if let Some(directory) = self.path.parent() {
                    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
                }
                let file = append_to(&self.path)?;
                self.bytes = file.metadata()?.len();
                file
            }
        };
        Ok(self.file.insert(file))
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file()?.sync_data()?;
        for number in (1..self.kept).rev() {
            rename(&numbered(&self.path, number), &numbered(&self.path, number + 1))?;
        }
        if self.kept == 0 {
            ignore_not_found(std::fs::remove_file(&self.path))?;
        } else {
            rename(&self.path, &numbered(&self.path, 1))?;
        }
        self.file = None;
        self.file().map(drop)
    }
}

/// The file's path after `number` rotations.
pub(super) fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 0 {
        name.push(format!(".{number}"));
    }
    PathBuf::from(name)
}

/// Such a disk must not keep the node from serving.
fn is_unwritable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::ReadOnlyFilesystem
    )
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(MODE).open(path)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    ignore_not_found(std::fs::rename(from, to))
}

/// A file may not exist yet, or may have been removed externally.
fn ignore_not_found(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}
