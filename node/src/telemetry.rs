//! Metrics, readiness, syslog, and reports to the cluster.

pub(crate) mod backup_metrics;
pub(crate) mod collector;
pub(crate) mod exporter;
pub(crate) mod metrics;
pub(crate) mod object_series;
pub(crate) mod overdue;
pub(crate) mod readiness;
pub(crate) mod recorder;
pub(crate) mod reference;
pub(crate) mod reporter;
pub(crate) mod server_names;
pub(crate) mod syslog;
pub(crate) mod user_events;
