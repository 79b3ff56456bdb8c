//! A floating address is on the nodes that can serve it.

pub(crate) mod addresses;
pub(crate) mod bgp;
mod bgp_options;
pub(crate) mod failover;
mod hook;
pub(crate) mod load_balancer_service;
pub(crate) mod placement;
