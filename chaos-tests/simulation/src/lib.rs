//! A deterministic simulation of a cluster of the pure cores: one thread, a virtual clock, and no I/O.
//!
//! Each [`node`] applies the shared log at its own pace, compiles its own plan, serves UDP flows with the data plane's
//! state machines, proposes their pins, and probes endpoints. [`cluster`] commits commands and runs the leader's tasks.
//! A run depends only on its list of [`action`]s, so it can be replayed, minimized by [`shrink`] and saved as a
//! regression.
//!
//! Each file under [`oracle`] checks one invariant. [`mutants`] inject one bug each through [`hooks`], and the oracles
//! must detect them.
#![forbid(unsafe_code)]

pub mod action;
pub mod cluster;
pub mod hooks;
pub mod limits;
pub mod mutants;
pub mod node;
pub mod oracle;
pub mod ownership;
pub mod rebalance;
pub mod seeds;
pub mod shrink;
pub mod sticky;
pub mod writer;

mod flows;
mod manifests;

pub use action::{Action, draw};
pub use cluster::{Summary, run};
pub use oracle::Violation;
