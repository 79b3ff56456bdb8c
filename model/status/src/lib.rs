//! Derives status from the objects and the nodes' reports.
//!
//! Each module is a read-only function of the state. The state machine decides which objects to recompute after a
//! command. Conditions, parents, ancestors and kinds that belong to users or other controllers are preserved.
//!
//! No derived status depends on another one, so their order does not matter.
#![forbid(unsafe_code)]

pub mod addresses;
pub mod attach;
pub mod backend;
pub mod backend_ref;
pub mod backend_tls;
pub mod backend_traffic;
mod binds;
pub mod certificates;
pub mod claims;
pub mod class;
mod client_certificate;
pub mod client_traffic;
pub mod condition;
pub mod default_mode;
pub mod drain;
pub mod edges;
pub mod endpoints;
pub mod explain;
pub mod exposure;
pub mod floating_address;
pub mod gateway;
pub mod gateway_tls;
mod grants;
pub mod healthy;
pub mod host;
pub mod index;
pub mod inputs;
mod kube_proxy;
pub mod listener;
pub mod listener_set;
mod listener_view;
mod load_balancer;
pub mod loopback;
pub mod overlay;
pub mod owner;
pub mod policy;
pub mod precedence;
mod remedy;
pub mod requests;
pub mod route;
pub mod service;
mod survival;
mod targeting;
pub mod up_to_date;
pub mod view;
pub mod wording;
