//! The files of scheduled backups: `NODE-CLUSTER-20260301T120000Z.backup`.
//!
//! A node lists and deletes only files with its own name and cluster ID. So nodes can share a directory, and a node that
//! was reinstalled as a new cluster leaves the old cluster's backups alone.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use guideway_consensus::{Backup, BackupError};
use guideway_resources::meta::{Timestamp, UnixMillis};
use rustix::fs::statvfs;

const SUFFIX: &str = ".backup";

/// Characters of the cluster ID in a file name.
const CLUSTER_ID_LENGTH: usize = 8;

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum DirectoryError {
    #[error(
        "backup.directory {path:?}: {source}; the node's user must be able to write to it. Under systemd, name it in \
         the unit's StateDirectory or ReadWritePaths and restart the node"
    )]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "backup.directory {path:?}: a backup of {bytes} bytes would leave less than store.free_space_mark; free some \
         space, or lower backup.kept_files and delete old backups"
    )]
    Full { path: PathBuf, bytes: usize },
    #[error(transparent)]
    Unreadable(#[from] BackupError),
}

/// One node's backups in a directory. Every method blocks on the disk.
#[derive(Clone, Debug)]
pub(super) struct BackupDirectory {
    path: PathBuf,
    prefix: String,
}

impl BackupDirectory {
    pub(super) fn new(path: &Path, node: &str, cluster: &str) -> BackupDirectory {
        let cluster = cluster.chars().filter(char::is_ascii_alphanumeric);
        BackupDirectory {
            path: path.to_owned(),
            prefix: format!("{node}-{}-", cluster.take(CLUSTER_ID_LENGTH).collect::<String>()),
        }
    }

    /// The time of the newest backup. Files from the future, left by a wrong clock, do not hold the schedule up.
    pub(super) fn newest(&self, now: UnixMillis) -> Result<Option<UnixMillis>, DirectoryError> {
        let names = self.names().map_err(|source| self.failed(source))?;
        let times = names.iter().filter_map(|name| self.time_of(name));
        Ok(times.filter(|time| *time <= now).max())
    }

    /// Writes a backup, reads it back, and only then gives it its name. Leaves `reserve` bytes of the file system free,
    /// since the Raft log may be on it.
    pub(super) fn write(&self, time: UnixMillis, bytes: &[u8], reserve: u64) -> Result<PathBuf, DirectoryError> {
        let failed = |source| self.failed(source);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        created.map_err(failed)?;
        let space = statvfs(&self.path).map_err(|errno| failed(errno.into()))?;
        if space.f_bavail.saturating_mul(space.f_frsize) < reserve.saturating_add(bytes.len() as u64) {
            let (path, bytes) = (self.path.clone(), bytes.len());
            return Err(DirectoryError::Full { path, bytes });
        }
        let prefix = self.unfinished_prefix();
        let file = tempfile::Builder::new().prefix(&prefix).tempfile_in(&self.path);
        let mut file = file.map_err(failed)?;
        let written = file.write_all(bytes).and_then(|()| file.as_file().sync_all());
        written.map_err(failed)?;
        Backup::read(file.path())?;
        let path = self.path.join(self.name_at(time));
        file.persist(&path).map_err(|failure| failed(failure.error))?;
        // The new name must be durable before an old backup is deleted.
        File::open(&self.path)
            .and_then(|directory| directory.sync_all())
            .map_err(failed)?;
        Ok(path)
    }

    /// Deletes the oldest backups beyond `kept`, but never `written`, and the unfinished files that crashes have left.
    pub(super) fn prune(&self, kept: u32, written: &Path) -> Result<(), DirectoryError> {
        let names = self.names().map_err(|source| self.failed(source))?;
        let is_older = |name: &&String| self.time_of(name).is_some() && self.path.join(name) != written;
        let others_kept = usize::try_from(kept.saturating_sub(1)).unwrap_or(usize::MAX);
        let expired = names.iter().rev().filter(is_older).skip(others_kept);
        let prefix = self.unfinished_prefix();
        for name in expired.chain(names.iter().filter(|name| name.starts_with(&prefix))) {
            fs::remove_file(self.path.join(name)).map_err(|source| self.failed(source))?;
        }
        Ok(())
    }

    /// The directory's entries in ascending order, which for backups is that of their times.
    fn names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            names.extend(entry?.file_name().into_string().ok());
        }
        names.sort();
        Ok(names)
    }

    fn name_at(&self, time: UnixMillis) -> String {
        let time = Timestamp::from(time).to_string().replace(['-', ':'], "");
        format!("{}{time}{SUFFIX}", self.prefix)
    }

    fn time_of(&self, name: &str) -> Option<UnixMillis> {
        let text = name.strip_prefix(&self.prefix)?.strip_suffix(SUFFIX)?;
        let time: Timestamp = serde_json::from_value(text.into()).ok()?;
        Some(UnixMillis::from(time)).filter(|time| self.name_at(*time) == name)
    }

    fn unfinished_prefix(&self) -> String {
        format!(".{}unfinished.", self.prefix)
    }

    fn failed(&self, source: io::Error) -> DirectoryError {
        let path = self.path.clone();
        DirectoryError::Io { path, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_deletes_only_own_oldest_files() {
        let temporary = tempfile::tempdir().expect("a directory");
        let directory = BackupDirectory::new(temporary.path(), "a", "0123-4567-89");
        let kept = [
            "a-01234567-20260301T120000Z.backup",
            "a-01234567-29990101T000000Z.backup",
            "a-01234567-before-upgrade.backup",
            "a-99999999-20200101T000000Z.backup",
            "a-b-01234567-20200101T000000Z.backup",
        ];
        let deleted = ["a-01234567-20260301T110000Z.backup", ".a-01234567-unfinished.x"];
        for name in kept.iter().chain(&deleted) {
            fs::write(temporary.path().join(name), "").expect("written");
        }
        let noon = UnixMillis(1_772_366_400_000);
        assert_eq!(directory.newest(UnixMillis(noon.0 + 5)).expect("listed"), Some(noon));
        directory.prune(2, &temporary.path().join(kept[0])).expect("pruned");
        assert_eq!(directory.names().expect("listed"), kept);
    }

    #[test]
    fn failed_write_leaves_no_file() {
        let temporary = tempfile::tempdir().expect("a directory");
        let directory = BackupDirectory::new(temporary.path(), "a", "c");
        let full = directory.write(UnixMillis(0), b"x", u64::MAX);
        assert!(matches!(full, Err(DirectoryError::Full { .. })), "{full:?}");
        let corrupt = directory.write(UnixMillis(0), b"x", 0);
        assert!(matches!(corrupt, Err(DirectoryError::Unreadable(_))), "{corrupt:?}");
        assert!(directory.names().expect("listed").is_empty());
    }
}
