//! Processes that still relay TLS sessions after an in-place upgrade.
//!
//! Each keeps its number of sessions in a file of `old-processes/` in the data directory, and holds a lock on it. The
//! kernel releases the lock however the process ends, so an unlocked file is stale.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

const DIRECTORY: &str = "old-processes";

/// This process's file; dropping it removes the file.
pub(crate) struct Registration {
    path: PathBuf,
    file: File,
}

impl Registration {
    pub(crate) fn new(data_dir: &Path, sessions: u64) -> io::Result<Registration> {
        let directory = data_dir.join(DIRECTORY);
        fs::create_dir_all(&directory)?;
        let path = directory.join(std::process::id().to_string());
        // Readers skip it until it is locked.
        let new = path.with_extension("new");
        let file = File::create(&new)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let registration = Registration { path, file };
        registration.set(sessions)?;
        fs::rename(new, &registration.path)?;
        Ok(registration)
    }

    pub(crate) fn set(&self, sessions: u64) -> io::Result<()> {
        self.file.write_all_at(&sessions.to_be_bytes(), 0)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // Otherwise the next reader removes it.
        fs::remove_file(&self.path).ok();
    }
}

/// The number of sessions of each old process.
pub(crate) fn sessions(data_dir: &Path) -> Vec<u64> {
    let entries = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
    let paths = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_none());
    paths.filter_map(|path| read(&path)).collect()
}

fn read(path: &Path) -> Option<u64> {
    let file = File::open(path).ok()?;
    if flock(&file, FlockOperation::NonBlockingLockShared).is_ok() {
        fs::remove_file(path).ok();
        return None;
    }
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locked_files_count() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let registration = Registration::new(data_dir.path(), 5).expect("registered");
        let stale = data_dir.path().join(DIRECTORY).join("0");
        fs::write(&stale, 7_u64.to_be_bytes()).expect("written");
        registration.set(3).expect("written");
        assert_eq!(sessions(data_dir.path()), [3]);
        assert!(!stale.exists());
        drop(registration);
        assert!(sessions(data_dir.path()).is_empty());
    }
}
