//! A cluster made of the pure cores and nothing else: one thread, its own time, no socket, disk or chance.
//!
//! Each [`node`] has its own copy of the replicated state and applies one agreed log with its own delay, compiles its own plan,
//! serves UDP flows with the machines of the data plane, says which pins they need, and probes endpoints. [`cluster`] carries
//! commands to the log and does what a leader does. A list of [`action`]s is all that a run depends on, so a run can be
//! repeated, cut shorter by [`shrink`] and kept as data.
//!
//! Each file below [`oracle`] holds one invariant. What a node is composed of are the [`parts`]; [`mutants`] are other
//! compositions, each with one faulty part, which the oracles must find out.
#![forbid(unsafe_code)]

pub mod action;
pub mod cluster;
pub mod mutants;
pub mod node;
pub mod oracle;
pub mod ownership;
pub mod parts;
pub mod seeds;
pub mod shrink;
pub mod sticky;

mod flows;
mod manifests;

pub use action::{Action, draw};
pub use cluster::{Summary, run};
pub use oracle::Broken;
