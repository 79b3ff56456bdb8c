//! An append-only file with size-based rotation.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Only the owner may read the audit log.
const MODE: u32 = 0o600;

/// A log file and its rotated predecessors, of which `PATH.1` is the newest.
pub(super) struct RotatedFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    max_bytes: u64,
    kept: u32,
}

impl RotatedFile {
    pub(super) fn open(path: &Path, max_bytes: u64, kept: u32) -> io::Result<RotatedFile> {
        let file = append_to(path)?;
        Ok(RotatedFile {
            path: path.to_owned(),
            bytes: file.metadata()?.len(),
            file,
            max_bytes,
            kept,
        })
    }

    /// Appends a line, rotating first if it does not fit.
    pub(super) fn append(&mut self, line: &str) -> io::Result<()> {
        let length = u64::try_from(line.len()).unwrap_or(u64::MAX).saturating_add(1);
        if self.bytes > 0 && self.bytes.saturating_add(length) > self.max_bytes {
            self.rotate()?;
        }
        // Write line and newline together, so that a crash cannot separate them.
        self.file.write_all(format!("{line}\n").as_bytes())?;
        self.bytes = self.bytes.saturating_add(length);
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        for number in (1..self.kept).rev() {
            rename(&numbered(&self.path, number), &numbered(&self.path, number + 1))?;
        }
        if self.kept == 0 {
            ignore_not_found(std::fs::remove_file(&self.path))?;
        } else {
            rename(&self.path, &numbered(&self.path, 1))?;
        }
        self.file = append_to(&self.path)?;
        self.bytes = 0;
        Ok(())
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
