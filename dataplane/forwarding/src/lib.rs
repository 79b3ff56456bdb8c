//! Kernel forwarding on one node: NAT and direct server return (DSR) in a BPF program, and flows that survive the node.
//!
//! The program in `bpf/` forwards packets, creates flows and sends each new mapping to the other nodes. This crate loads it, fills its
//! maps from the plan, ends flows, and keeps the flow tables of all nodes alike through a stream that the caller transports.
//! `lifecycle`, `lifetime`, `shares`, `tables`, `term` and `turnover` are pure. [`Forwarder`] is the entry point.
//!
//! Behind one lock, `engine::Engine` has the desired state and, once the program is loaded, its parts (`src/engine/running.rs`). Each
//! part owns the state of one job: the flow table, the listeners, the addresses, or a kind of probe.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## A forwarded packet
//!
//! The program at tc ingress (`bpf/forward.c`) looks the packet up in the flow table, translates it for NAT and redirects it.
//! `bpf/fast_path.h` is a shortcut for established flows. A first packet passes admission control, selects an endpoint and sends a
//! replication record to each peer (`bpf/open.h`). A TCP packet with neither a flow nor a local socket goes to a node that may have it
//! (`bpf/second_chance.h`). An endpoint on the node itself is reached through loopback, at whose egress the program takes the replies
//! (`bpf/local.h`).
//!
//! User space compiles pools into the program's tables (`src/tables.rs`), and refuses what needs the proxy (`src/support.rs`). It maps the
//! flow table into memory and sweeps it to report and end sessions (`src/engine/flow_table/sweep.rs`, `src/lifecycle.rs`). Most sweeps read
//! only the flows that are due or marked in a dirty bitmap (`src/kernel/dirty.rs`). `node` carries the replication stream (`src/stream.rs`)
//! over the peer transport (ADR 0031). The compiled object is committed, so a build needs no clang.
//!
//! For mode Auto, each node decides between NAT and the proxy (`src/engine/auto.rs`) and reports a fallback as a finding, from which
//! `model/status/src/survival.rs` derives the route's condition.
//!
//! Affinity entries live in the flow table. The sweep requests pins for them by the proxy's rule (`src/engine/affinity.rs`), and the node
//! replicates those together with the proxy's.
//!
//! ## A handover to the kernel
//!
//! A route that needs the first bytes starts in the proxy, which connects from a NAT source address (`src/engine/proxy_sources.rs`). The
//! worker waits for empty queues (`dataplane/src/core/handover_schedule.rs`, `dataplane/src/tcp/kernel_handover.rs`), and passes both
//! sockets' state through the interface in `dataplane/accounting/src/handover.rs`. The forwarder makes one flow of it (`src/offsets.rs`),
//! and keeps the session's names and permits beside the table (`src/engine/flow_table/handover.rs`). `docs/concepts/handover.md` has the steps.
//!
//! ## A preserved client address
//!
//! NAT keeps the client's tuple, and the proxy binds a transparent socket (`dataplane/src/io/transparent.rs`). An endpoint's packet without
//! a flow goes to a local socket, around the nodes, or on to its destination (`bpf/transparent.h`). `src/engine/transparent.rs` programs
//! and probes that return path, and `src/host/transparent.rs` keeps its routing rules.
//!
//! ## The loss of a node with proxied connections
//!
//! The proxy lists its lasting connections (`dataplane/src/tcp/lasting.rs`), and the stream carries that list (`src/connections.rs`). When a
//! peer is dead (`src/engine/liveness.rs`), one node sends their clients tickle ACKs, and resets the answers (`src/engine/tickles.rs`).
//!
//! ## A flood
//!
//! The sweep counts each listener's flows (`src/engine/floods.rs`), divides the free slots (`src/shares.rs`) and tells the program how many
//! flows it may create. Beyond that, `bpf/floods.h` drops, forwards without state, or answers with a SYN cookie (`bpf/cookies.h`, ADR
//! 0033).
//!
//! ## Host faults
//!
//! The forwarder restores its filters, rules and routes after each netlink notification (`Engine::repair_host`), probes its own ingress,
//! its peers and its endpoints (`src/engine/bypass.rs`, `peer_probes.rs`, `endpoint_probes.rs`), and derives host problems
//! (`src/engine/problems.rs`). `node/src/controllers/floating/eligibility.rs` gives up the addresses that another node would serve better
//! (ADR 0032).

mod abi;
mod accounting;
mod cluster_limits;
mod connections;
mod cookies;
mod engine;
mod forwarder;
mod host;
mod kernel;
mod lifecycle;
mod lifetime;
pub mod metrics;
mod offsets;
mod packets;
mod problem;
mod quic;
#[cfg(test)]
mod released;
mod restore;
mod samples;
mod session;
mod settings;
mod shares;
mod stream;
pub mod support;
mod tables;
mod term;
mod turnover;
mod verdict;

pub use self::engine::LoginPaths;
pub use self::forwarder::{Forwarder, PreloadedProgram, Pull};
pub use self::host::interfaces_with_lro;
pub use self::kernel::{LoadError, Privileges, TestRun, probe};
pub use self::problem::{HostProblem, ProbeResults};
pub use self::restore::restore_host;
pub use self::session::{Event, Failure, MoveCounts, Observer, PinMove, Reason, Report};
pub use self::settings::{Cluster, Config, FloatingAddress, Member};
