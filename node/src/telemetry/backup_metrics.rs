//! The metrics of scheduled backups. A node without a schedule has none.

use metrics::{Counter, Gauge};

guideway_metrics::declare! {
    /// Every metric of this module.
    const ALL = [];

    AGE: Gauge("guideway_node_backup_age_seconds", Seconds, []) =
        "Age of this node's newest scheduled backup; infinite if there is none";
    INTERVAL: Gauge("guideway_node_backup_interval_seconds", Seconds, []) =
        "The configured backup.interval";
    BACKUPS: Counter("guideway_node_backups_total", Count, ["result"]) =
        "Scheduled backups, by result (written, failed)";
}

pub(crate) struct BackupMetrics {
    pub(crate) age: Gauge,
    pub(crate) interval: Gauge,
    pub(crate) written: Counter,
    pub(crate) failed: Counter,
}

impl BackupMetrics {
    pub(crate) fn register() -> BackupMetrics {
        describe();
        BackupMetrics {
            age: metrics::gauge!(AGE.name),
            interval: metrics::gauge!(INTERVAL.name),
            written: metrics::counter!(BACKUPS.name, "result" => "written"),
            failed: metrics::counter!(BACKUPS.name, "result" => "failed"),
        }
    }
}

pub(super) fn describe() {
    guideway_metrics::describe(ALL);
}
