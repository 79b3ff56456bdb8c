//! Settings of scheduled backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::reader::Reader;
use super::{keys, value};

/// The default of `backup.directory`, which the systemd unit creates.
pub(super) const DEFAULT_DIRECTORY: &str = "/var/lib/guideway-backups";

/// When and where this node writes backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSchedule {
    /// The time between two backups.
    pub interval: Duration,
    /// The directory of the files.
    pub directory: PathBuf,
    /// Number of backups to keep; at least 1.
    pub kept_files: u32,
}

impl BackupSchedule {
    /// `Some(None)` if scheduled backups are off.
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Option<BackupSchedule>> {
        let interval = reader.read(&keys::BACKUP_INTERVAL, value::backup_interval);
        let directory = reader.read(&keys::BACKUP_DIRECTORY, value::absolute_path);
        let kept_files = reader.read(&keys::BACKUP_KEPT_FILES, value::backup_files);
        let (interval, directory, kept_files) = (interval?, directory?, kept_files?);
        if interval.is_none() && directory != Path::new(DEFAULT_DIRECTORY) {
            let problem = "gets no backups while backup.interval is \"off\"; set that too, such as to \"1h\"";
            reader.invalid(&keys::BACKUP_DIRECTORY, problem.to_owned());
        }
        Some(interval.map(|interval| BackupSchedule {
            interval,
            directory,
            kept_files,
        }))
    }
}
