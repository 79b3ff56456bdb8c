//! The metrics of scheduled backups. A node without a schedule has none.

use metrics::{Counter, Gauge, Unit};

const AGE: &str = "guideway_node_backup_age_seconds";
const INTERVAL: &str = "guideway_node_backup_interval_seconds";
const BACKUPS: &str = "guideway_node_backups_total";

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
            age: metrics::gauge!(AGE),
            interval: metrics::gauge!(INTERVAL),
            written: metrics::counter!(BACKUPS, "result" => "written"),
            failed: metrics::counter!(BACKUPS, "result" => "failed"),
        }
    }
}

pub(super) fn describe() {
    metrics::describe_gauge!(
        AGE,
        Unit::Seconds,
        "Age of this node's newest scheduled backup; infinite if there is none"
    );
    metrics::describe_gauge!(INTERVAL, Unit::Seconds, "The configured backup.interval");
    metrics::describe_counter!(BACKUPS, Unit::Count, "Scheduled backups, by result (written, failed)");
}
