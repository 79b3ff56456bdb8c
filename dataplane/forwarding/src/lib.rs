//! Kernel forwarding on one node: NAT and direct server return (DSR) in a BPF program, and flows that survive the node.
//!
//! The program in `bpf/` forwards packets, creates flows and sends each new mapping to the other nodes. This crate loads it, fills its
//! maps from the plan, ends flows, and keeps the flow tables of all nodes alike through a stream that the caller transports.
//! `lifetime`, `shares` and `tables` are pure. [`Forwarder`] is the entry point.

mod abi;
mod accounting;
mod cluster_limits;
mod cookies;
mod engine;
mod forwarder;
mod host;
mod kernel;
mod lifetime;
pub mod metrics;
mod offsets;
mod packets;
mod problem;
mod quic;
#[cfg(test)]
mod released;
mod samples;
mod session;
mod settings;
mod shares;
mod stream;
pub mod support;
mod tables;
mod verdict;

pub use self::forwarder::{Forwarder, Pull};
pub use self::host::interfaces_with_lro;
pub use self::kernel::{LoadError, Privileges, TestRun, missing_prerequisite, probe};
pub use self::problem::{HostProblem, ProbeResults};
pub use self::session::{Event, Failure, Observer, PinMove, Reason, Report};
pub use self::settings::{Cluster, Config, FloatingAddress, Member};
