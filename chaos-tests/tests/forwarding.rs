//! The kernel forwards what the proxy would serve, and its connections survive their node.

pub(crate) mod affinity;
pub(crate) mod agreement;
pub(crate) mod auto;
pub(crate) mod bans;
pub(crate) mod cables;
pub(crate) mod client_address;
pub(crate) mod cluster_limits;
pub(crate) mod combined;
pub(crate) mod diagnosis;
pub(crate) mod firewalls;
pub(crate) mod floods;
pub(crate) mod handover;
pub(crate) mod local_endpoints;
pub(crate) mod logged_once;
pub(crate) mod lost_connections;
pub(crate) mod network_filters;
pub(crate) mod packets;
pub(crate) mod parity;
pub(crate) mod policies;
pub(crate) mod quic;
pub(crate) mod real_networks;
pub(crate) mod rebalance;
pub(crate) mod second_chance;
pub(crate) mod sessions;
pub(crate) mod survival;
pub(crate) mod transparency;
