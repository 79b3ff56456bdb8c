//! Access log outputs.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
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
    /// The file with its identity; `None` until a full or read-only disk allows opening it.
    opened: Option<(File, (u64, u64))>,
    /// Reopening failed, and writes still go to the old file.
    failing: bool,
}

impl Output {
    pub(super) fn write(&mut self, text: &[u8]) -> io::Result<()> {
        match self {
            Output::None => Ok(()),
            Output::Stdout(stdout) => stdout.write_all(text).and_then(|()| stdout.flush()),
            Output::File(LogFile {
                opened: Some((file, _)),
                ..
            }) => file.write_all(text),
            Output::File(LogFile { opened: None, .. }) => Err(io::Error::other("the file is not open")),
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
    /// Opens or creates the file for appending. A full or read-only disk must not keep the node from serving, so then it is opened later.
    pub(super) fn open(path: &Path) -> io::Result<LogFile> {
        let opened = match append_to(path) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                tracing::error!(%error, "failed to open the access log {}; lines are dropped until it opens", path.display());
                None
            }
            opened => Some(opened?),
        };
        Ok(LogFile {
            path: path.into(),
            failing: opened.is_none(),
            opened,
        })
    }

    fn follow(&mut self) {
        let named = std::fs::metadata(&self.path).map(|found| identity(&found));
        if named.is_ok_and(|named| self.opened.as_ref().is_some_and(|(_, identity)| named == *identity)) {
            return;
        }
        match append_to(&self.path) {
            Ok(opened) => (self.opened, self.failing) = (Some(opened), false),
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

fn append_to(path: &Path) -> io::Result<(File, (u64, u64))> {
    let file = OpenOptions::new().append(true).create(true).open(path)?;
    let identity = identity(&file.metadata()?);
    Ok((file, identity))
}

/// Device and inode.
fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}
