//! Processes that still relay TLS sessions after an in-place upgrade.
//!
//! Each keeps its number of sessions in a file of `old-processes/` in the data directory, and holds a lock on it. The
//! kernel releases the lock however the process ends, so an unlocked file is stale.

mod sessions;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use guideway_admin::control;
use rustix::fs::{FlockOperation, flock};
use tokio::net::UnixListener;

pub(crate) use self::sessions::{AllSessions, Close, Process, respond};

const DIRECTORY: &str = "old-processes";
const SOCKET_EXTENSION: &str = "sock";

/// This process's file and socket; dropping it removes them.
pub(crate) struct Registration {
    path: PathBuf,
    file: File,
    pub(crate) listener: UnixListener,
}

impl Registration {
    pub(crate) fn new(data_dir: &Path, sessions: u64) -> io::Result<Registration> {
        let directory = data_dir.join(DIRECTORY);
        fs::create_dir_all(&directory)?;
        let path = directory.join(std::process::id().to_string());
        remove(&path);
        let listener = control::bind(&directory, &socket_name(std::process::id()))?;
        // Readers skip it until it is locked.
        let new = path.with_extension("new");
        let file = File::create(&new)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let registration = Registration { path, file, listener };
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
        remove(&self.path);
    }
}

/// The number of sessions of each old process, by PID.
pub(crate) fn processes(data_dir: &Path) -> BTreeMap<u32, u64> {
    let entries = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
    let process = |entry: fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, read(&entry.path())?));
    entries.filter_map(process).collect()
}

fn socket_name(pid: u32) -> String {
    format!("{pid}.{SOCKET_EXTENSION}")
}

fn read(path: &Path) -> Option<u64> {
    let file = File::open(path).ok()?;
    if flock(&file, FlockOperation::NonBlockingLockShared).is_ok() {
        remove(path);
        return None;
    }
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, 0).ok()?;
    Some(u64::from_be_bytes(bytes))
}

/// If this fails, the next reader tries again.
fn remove(path: &Path) {
    fs::remove_file(path.with_extension(SOCKET_EXTENSION)).ok();
    fs::remove_file(path).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_locked_files_count() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let registration = Registration::new(data_dir.path(), 5).expect("registered");
        let stale = data_dir.path().join(DIRECTORY).join("0");
        fs::write(&stale, 7_u64.to_be_bytes()).expect("written");
        registration.set(3).expect("written");
        assert_eq!(processes(data_dir.path()), [(std::process::id(), 3)].into());
        assert!(!stale.exists());
        drop(registration);
        assert!(processes(data_dir.path()).is_empty());
    }
}
