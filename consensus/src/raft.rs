//! Runs Raft: proposals, reads, the state machine and its supervision.

mod applied;
pub(crate) mod compaction;
pub(crate) mod context;
pub(crate) mod disk_space;
pub(crate) mod faults;
pub(crate) mod group;
pub(crate) mod instance;
pub(crate) mod leader_contact;
pub(crate) mod leadership;
pub(crate) mod messages;
mod pings;
pub(crate) mod propose;
pub(crate) mod quorum;
pub(crate) mod read;
pub(crate) mod rebuild;
pub(crate) mod state_machine;
pub(crate) mod status;
#[cfg(test)]
mod store_suite;
pub(crate) mod stored;
pub(crate) mod supervisor;
pub(crate) mod time;
pub(crate) mod timeouts;
