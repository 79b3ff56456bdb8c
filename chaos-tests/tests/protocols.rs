//! Real servers work with their own clients, as their guides describe.

pub(crate) mod busy_udp;
pub(crate) mod dns;
pub(crate) mod proxy_protocol;
mod server_guides;
pub(crate) mod servers;
pub(crate) mod udp_guides;
