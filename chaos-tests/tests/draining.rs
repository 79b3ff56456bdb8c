//! A server leaves and returns without a failed request.

pub(crate) mod drain_command;
pub(crate) mod drains;
pub(crate) mod gentle_drains;
pub(crate) mod rebalance;
pub(crate) mod rolling_restart;
pub(crate) mod rollout;
mod server_names;
