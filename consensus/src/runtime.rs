//! Runtime support: clocks, tasks, shutdown, metrics and openraft's type configuration.

pub(crate) mod agreed_clock;
pub(crate) mod clock;
pub(crate) mod metrics;
pub(crate) mod raft_clock;
pub(crate) mod raft_types;
pub(crate) mod shutdown;
pub(crate) mod tasks;
