//! The files of a database, where they need care that sled does not give them.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};

/// The pages. An open database holds a lock on this file.
pub(super) const DATA: &str = "db";

/// The settings: sled's version and segment size, and their CRC-32.
pub(super) const SETTINGS: &str = "conf";

/// The prefix of the page table that sled saves when it opens a database. Without one, it reads the whole data file.
const PAGE_TABLE: &str = "snap.";
const UNFINISHED: &str = ".generating";

/// How sled and [`lock`] say that the database is open elsewhere.
const LOCKED: &str = "could not acquire lock";

/// How long to wait for the lock that threads of a database closed a moment ago may still hold.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Repeats `attempt` for a moment while the database is locked.
pub(super) fn when_unlocked<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match attempt() {
            Err(error) if error.to_string().contains(LOCKED) && Instant::now() < deadline => {
                #[expect(clippy::disallowed_methods, reason = "sled has no notification for it")]
                std::thread::park_timeout(Duration::from_millis(20));
            }
            other => return other,
        }
    }
}

/// Removes what an interrupted open has left half written, which sled would take for corruption.
pub(super) fn remove_unfinished(directory: &Path) -> io::Result<()> {
    let _lock = lock(directory)?;
    remove(directory, |name| {
        name.starts_with(PAGE_TABLE) && name.ends_with(UNFINISHED)
    })?;
    remove_torn_settings(&directory.join(SETTINGS))
}

pub(super) fn remove_page_tables(directory: &Path) -> io::Result<()> {
    remove(directory, |name| name.starts_with(PAGE_TABLE))?;
    sync_directory(directory)
}

/// Removes the files of a directory whose names `select` accepts.
pub(super) fn remove(directory: &Path, select: impl Fn(&str) -> bool) -> io::Result<()> {
    list(directory, select)?.into_iter().try_for_each(std::fs::remove_file)
}

pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Copies a closed database into a new directory that only its owner may read.
pub(in crate::store) fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    let _lock = when_unlocked(|| lock(from))?;
    DirBuilder::new().mode(0o700).create(to)?;
    for file in list(from, |_| true)? {
        std::fs::copy(&file, to.join(file.file_name().unwrap_or_default()))?;
    }
    Ok(())
}

/// Takes sled's lock until the file is dropped; `None` if there is no database yet.
fn lock(directory: &Path) -> io::Result<Option<File>> {
    let path = directory.join(DATA);
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(error) => Err(io::Error::other(format!("{LOCKED} on {path:?}: {error}"))),
    }
}

/// The files whose names `select` accepts; none if the directory is missing.
fn list(directory: &Path, select: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.file_name().to_str().is_some_and(&select) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

pub(super) fn remove_torn_settings(path: &Path) -> io::Result<()> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    match bytes.split_last_chunk() {
        Some((settings, checksum)) if crc32fast::hash(settings) == u32::from_le_bytes(*checksum) => Ok(()),
        _ => std::fs::remove_file(path),
    }
}
