//! The `guideway` binary: command line, configuration, and the wiring of one node.
//!
//! This crate is the only one that knows all the others. It decides when things start and stop and
//! carries values between them; what the values mean is decided elsewhere.
#![forbid(unsafe_code)]

mod admin_kubeconfig;
pub mod cli;
pub mod config;
pub mod node;
pub mod parts;

mod address_commands;
mod apply;
mod backup;
mod bgp_config;
mod binds;
mod check_host;
pub mod client;
mod clock;
mod cluster;
mod columns;
mod deeds;
mod demo;
mod diagnosis;
mod drains;
mod egress;
mod egress_policy;
mod exporter;
mod facts;
#[cfg(test)]
mod fixture;
mod floating;
mod guardian;
mod health;
mod key_rotation;
mod leader;
mod logging;
mod membership;
mod metrics;
mod observer;
mod own_sockets;
mod owner;
mod percent;
mod pins;
mod planner;
mod process;
mod questions;
mod readiness;
mod recover;
mod reference;
mod reporter;
mod reserved;
mod resolver;
mod routing;
mod run;
mod sessions;
mod shell;
mod signals;
mod status;
mod stdout;
mod terminal;
mod tokens;
