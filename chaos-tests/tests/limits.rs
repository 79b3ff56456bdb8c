//! Limits and Bans hold, and one client or user leaves room for the others.

mod bans;
pub(crate) mod cluster_limits;
mod cluster_limits_partition;
pub(crate) mod fail2ban;
mod fair_api;
mod flood;
mod load;
