//! Runs Raft: proposals, reads, the state machine and its supervision.

pub(crate) mod disk_space;
pub(crate) mod messages;
mod node_names;
pub(crate) mod propose;
pub(crate) mod quorum;
pub(crate) mod read;
pub(crate) mod shared;
pub(crate) mod state_machine;
pub(crate) mod status;
#[cfg(test)]
mod store_suite;
pub(crate) mod supervisor;
pub(crate) mod timeouts;
