//! Endpoints are found by their names, and get sessions only while they work.

pub(crate) mod checks;
mod database_checks;
pub(crate) mod frozen_servers;
pub(crate) mod lost_servers;
pub(crate) mod lost_udp_servers;
mod name_server_order;
mod names;
mod server_states;
mod system_resolver;
pub(crate) mod verdicts;
