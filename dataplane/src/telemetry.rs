//! Metrics, the access log, and counters of failures.

pub(crate) mod access_log;
pub(crate) mod ejections;
pub(crate) mod failure_counters;
pub mod metrics;
pub(crate) mod traffic;
