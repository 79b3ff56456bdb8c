//! End-to-end tests of the `guideway` binary, with real processes, files and sockets.
#![forbid(unsafe_code)]

mod apply;
mod bad_plan;
mod commands;
mod demo;
mod drains;
mod node;
mod one_node;
mod pins;
mod process;
mod sessions;
mod setup;
mod two_nodes;
mod wait;
