//! The `guideway` binary: command line, configuration, and the wiring of one node.
//!
//! This is the composition root: the only crate that depends on all the others. It starts, connects and stops the
//! components, and leaves their logic to them.
#![forbid(unsafe_code)]

mod admin_kubeconfig;
pub mod cli;
pub mod client;
mod compat;
pub mod config;
mod controllers;
mod data_path;
mod demo;
#[cfg(test)]
mod fixture;
mod host_check;
pub mod lifecycle;
pub mod parts;
mod rpc;
mod system;
mod telemetry;
mod text;

#[doc(hidden)]
#[expect(deprecated, reason = "the released path must stay reachable")]
pub use self::compat::node;
