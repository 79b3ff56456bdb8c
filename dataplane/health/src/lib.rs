//! One node's active health checks.
//!
//! [`core`] is pure: it schedules probes and derives health status from their results. [`Prober`] is its tokio shell,
//! which sends probes with bounded concurrency. The replicated state machine derives cluster-wide health from the
//! nodes' votes.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Health checks
//!
//! `health` probes the targets in `State::check_targets`. `node/src/controllers/health.rs` tells the data plane to skip endpoints that are
//! down locally (`dataplane/src/state/unhealthy.rs`), and proposes changes to this node's votes. Passive checks eject endpoints locally
//! (`dataplane/src/telemetry/ejections.rs`). `model/state/src/state/health.rs` derives the cluster's status from the votes, and
//! `model/state/src/state/pools.rs` removes DOWN endpoints from the pools, with damping.
//!
//! A check names its Secrets, and each node decrypts them for its prober (`node/src/controllers/health/secrets.rs`), so no vote contains
//! one. Agents are polled on their own schedule (`src/prober/agents.rs`). Their weights travel in the votes, and reach the tables like slow
//! start (`model/compiler/src/record/ramp.rs`).
#![forbid(unsafe_code)]

// mysql_common compiles only if some crate selects a backend of flate2, as its default features do.
use flate2 as _;

pub mod core;
mod credentials;
pub mod metrics;
mod probe;
mod prober;

pub use credentials::{Credentials, Login};
pub use probe::{SaltedPasswords, Sources, parse_responses};
pub use prober::{Config, Prober};
