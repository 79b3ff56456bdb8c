//! Scheduled backups.
//!
//! One task lists the directory, and writes a backup when the newest is `backup.interval` old. The files are its only
//! state, so the schedule survives restarts and upgrades. Disk I/O runs on a blocking thread, one operation at a time.
//! Aborting the task is safe: a file gets its name only when it is complete.

mod directory;

use std::time::Duration;

use guideway_config::BackupSchedule;
use guideway_consensus::{Consensus, ReadError};
use guideway_resources::meta::UnixMillis;
use guideway_system::clock;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use self::directory::{BackupDirectory, DirectoryError};
use crate::telemetry::backup_metrics::BackupMetrics;

/// The longest time between two listings of the directory, and before a failed backup is retried.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// How often the age metric is updated.
const AGE_INTERVAL: Duration = Duration::from_secs(1);

/// Why a scheduled backup failed.
#[derive(Debug, thiserror::Error)]
enum ScheduledBackupError {
    /// Without a quorum the local state may be stale, and copies of it would displace good backups.
    #[error("cannot confirm that this node's state is current: {0}")]
    Stale(#[from] ReadError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// The task's inputs.
pub(crate) struct BackupTask {
    pub(crate) consensus: Consensus,
    pub(crate) node: String,
    pub(crate) schedule: BackupSchedule,
    /// `store.free_space_mark`
    pub(crate) free_space_mark: u64,
}

impl BackupTask {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let metrics = BackupMetrics::register();
        metrics.interval.set(self.schedule.interval.as_secs_f64());
        let newest = watch::Sender::new(None);
        // Apart from the backups, so that the age also grows while a disk hangs.
        let report_age = async {
            loop {
                let age = newest.borrow().map(age);
                metrics.age.set(age.map_or(f64::INFINITY, |age| age.as_secs_f64()));
                sleep(AGE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = self.back_up_on_schedule(&newest, &metrics) => {}
            () = report_age => {}
        }
    }

    async fn back_up_on_schedule(&self, newest: &watch::Sender<Option<UnixMillis>>, metrics: &BackupMetrics) {
        let mut last_failure = None;
        loop {
            let pause = match self.back_up_if_due(newest, metrics).await {
                Ok(due_in) => {
                    last_failure = None;
                    due_in
                }
                Err(error) => {
                    metrics.failed.increment(1);
                    let failure = Some(error.to_string());
                    if failure != last_failure {
                        tracing::error!(%error, "scheduled backup failed; retrying");
                    }
                    last_failure = failure;
                    self.schedule.interval
                }
            };
            sleep(pause.min(MAX_PAUSE)).await;
        }
    }

    /// Returns the time until the next backup.
    async fn back_up_if_due(
        &self,
        newest: &watch::Sender<Option<UnixMillis>>,
        metrics: &BackupMetrics,
    ) -> Result<Duration, ScheduledBackupError> {
        let state = self.consensus.state();
        let cluster = state.cluster().map_or("", |uid| uid.0.as_str());
        let directory = BackupDirectory::new(&self.schedule.directory, &self.node, cluster);
        let listed = directory.clone();
        let found = spawn_blocking(move || listed.newest(clock::now())).await??;
        newest.send_replace(found);
        let due_in = found.map(|time| self.schedule.interval.saturating_sub(age(time)));
        if let Some(due_in) = due_in.filter(|due_in| !due_in.is_zero()) {
            return Ok(due_in);
        }
        let (applied, time) = (self.consensus.linearizable().await?, clock::now());
        let (index, kept, reserve) = (applied.index, self.schedule.kept_files, self.free_space_mark);
        let written = directory.clone();
        let write = move || {
            let bytes: Vec<u8> = guideway_consensus::backup(&applied).flatten().collect();
            written.write(time, &bytes, reserve)
        };
        let path = spawn_blocking(write).await??;
        newest.send_replace(Some(time));
        metrics.written.increment(1);
        tracing::info!(path = %path.display(), index, "wrote a scheduled backup");
        spawn_blocking(move || directory.prune(kept, &path)).await??;
        Ok(self.schedule.interval)
    }
}

fn age(time: UnixMillis) -> Duration {
    Duration::from_millis(clock::now().0.saturating_sub(time.0))
}
