//! Reports, metrics and logs say what clients saw.

mod debugging;
pub(crate) mod diagnosis;
pub(crate) mod metrics;
pub(crate) mod monitoring;
pub(crate) mod packet_trace;
pub(crate) mod problems;
pub(crate) mod session_pages;
mod session_watch;
mod support_bundle;
mod syslog;
pub(crate) mod traffic_stats;
pub(crate) mod truth;
