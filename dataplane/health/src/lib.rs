//! One node's active health checks.
//!
//! [`core`] is pure: it schedules probes and derives health status from their results. [`Prober`] is its tokio shell,
//! which sends probes with bounded concurrency. The replicated state machine derives cluster-wide health from the
//! nodes' votes.
#![forbid(unsafe_code)]

pub mod core;
mod credentials;
pub mod metrics;
mod probe;
mod prober;

pub use credentials::Credentials;
pub use probe::Sources;
#[doc(hidden)]
pub use probe::parse_responses;
pub use prober::{Config, Prober};
