//! Sessions reach the endpoints that the configuration selects, and stay there.

pub(crate) mod balancing;
pub(crate) mod contract;
mod flow_replication;
pub(crate) mod live_sessions;
mod many_listeners;
mod no_redispatch;
mod node_loss;
pub(crate) mod port_ranges;
pub(crate) mod route_review;
mod sessions_stay;
pub(crate) mod single_writer;
pub(crate) mod slow_start;
pub(crate) mod steady_state;
mod sticky;
pub(crate) mod weights;
