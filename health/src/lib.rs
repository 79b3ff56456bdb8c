//! One node's active health checks.
//!
//! [`core`] is pure: it schedules probes and derives health status from their results. [`Prober`] is its tokio shell,
//! which sends probes with bounded concurrency. The replicated state machine derives cluster-wide health from the
//! nodes' votes.
#![forbid(unsafe_code)]

pub mod core;
pub mod metrics;
mod probe;
mod prober;

pub use probe::Sources;
pub use prober::{Config, Prober};
