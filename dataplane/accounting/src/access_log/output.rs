//! Access log outputs.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) enum Output {
    None,
    Stdout(io::Stdout),
    File(LogFile),
}

/// A log file that is reopened after it is renamed or deleted, so rotation needs no signal.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    identity: (u64, u64),
    /// Reopening failed, and writes still go to the old file.
    failing: bool,
}

impl Output {
    pub(super) fn write(&mut self, text: &[u8]) -> io::Result<()> {
        match self {
            Output::None => Ok(()),
            Output::Stdout(stdout) => stdout.write_all(text).and_then(|()| stdout.flush()),
            Output::File(log) => log.file.write_all(text),
        }
    }

    /// Reopens the file if it has been rotated.
    pub(super) fn follow(&mut self) {
        match self {
            Output::None | Output::Stdout(_) => {}
            Output::File(log) => log.follow(),
        }
    }
}

impl LogFile {
    /// Opens or creates the file for appending.
    pub(super) fn open(path: &Path) -> io::Result<LogFile> {
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        Ok(LogFile {
            path: path.into(),
            identity: identity(&file.metadata()?),
            file,
            failing: false,
        })
    }

    fn follow(&mut self) {
        let named = std::fs::metadata(&self.path).map(|found| identity(&found));
        if named.is_ok_and(|named| named == self.identity) {
            return;
        }
        match LogFile::open(&self.path) {
            Ok(log) => *self = log,
            Err(error) => {
                if !self.failing {
                    let path = self.path.display();
                    tracing::error!(%error, "failed to reopen the access log {path} after rotation; still writing to the rotated file");
                }
                self.failing = true;
            }
        }
    }
}

/// Device and inode.
fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}
