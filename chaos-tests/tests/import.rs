//! An imported configuration behaves as in the load balancer that it came from.

pub(crate) mod haproxy;
pub(crate) mod keepalived;
mod nginx;
