//! The `guideway` binary: command line, configuration, and the wiring of one node.
//!
//! This crate is the only one that knows all the others. It decides when things start and stop and
//! carries values between them; what the values mean is decided elsewhere.
#![forbid(unsafe_code)]

pub mod cli;
pub mod config;
mod controllers;
pub mod lifecycle;
mod rpc;
mod shared;
mod system;
mod telemetry;
mod text;

pub mod client;
mod demo;
#[cfg(test)]
mod fixture;

pub use crate::shared::hooks as parts;

#[doc(hidden)]
pub use self::lifecycle as node;
