//! Derived status: the conditions that follow from the objects, from what nodes report and from nothing else.
//!
//! Each file derives the status of one kind from a [`State`](crate::State) and writes nothing. Which objects to derive
//! again after a command is decided by the state; what a user or another controller has written under a condition
//! type, parent, ancestor or kind that is not ours is kept.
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
pub mod drain;
pub mod edges;
pub mod endpoints;
pub mod floating_address;
pub mod gateway;
pub mod gateway_tls;
mod grants;
pub mod healthy;
pub mod host;
pub mod index;
pub mod listener;
pub mod listener_set;
mod listener_view;
mod load_balancer;
pub mod overlay;
pub mod owner;
pub mod policy;
pub mod requests;
pub mod route;
pub mod service;
pub mod view;
pub mod wording;
