//! Floating addresses on one node: which of them it holds, and how the network learns that.
//!
//! [`core`] is pure. It decides who owns each Layer 2 address from heartbeats, probe answers and the time, without Raft and without a
//! disk. [`Announcer`] is the shell: it sends heartbeats, ARP and NDP, and leases addresses from the kernel. A BGP address is only
//! leased on loopback; a routing daemon exports it. An address with a hook has an owner too, elected by routed heartbeats; the
//! caller runs the hook.
//!
//! # Code paths
//!
//! Paths that start with `src/` or `bpf/` are in this crate; others start at the root of the repository.
//!
//! ## Floating address failover
//!
//! `model/state/src/state/addresses/` allocates addresses, and generates the Gateway and routes of a LoadBalancer Service. Once the node
//! listens, `node/src/controllers/floating/settings.rs` passes them to `vip`. Nodes elect an owner by heartbeats, without Raft
//! (`src/core/address.rs`, ADR 0019). The owner adds the address with a kernel lease and announces it. From all nodes' reports,
//! `model/status/src/floating_address.rs` derives owner and conditions. For BGP, the reports include what BIRD or FRR advertises
//! (`node/src/controllers/floating/bgp_daemon.rs`, with the parsers in `src/bgp.rs`).
//!
//! For a pool with `placement`, the leader stores an order of succession and one-shot moves (`model/duties/src/leader/placement.rs`). The
//! rendezvous order still decides between two claims, because nodes learn of a new placement at different times.
//!
//! With `announce: Hook`, the same election runs on unicast heartbeats between the peer addresses (`src/announcer/routed.rs`), and only by
//! majority (`src/core/address/provider.rs`). The core schedules the calls (`src/core/hook.rs`), and
//! `node/src/controllers/floating/hooks.rs` runs them.
#![forbid(unsafe_code)]

mod announcer;
pub mod bgp;
pub mod core;
pub mod host;
pub mod metrics;
mod reachability;
mod senders;
pub mod wire;

pub use announcer::upgrade::{HANDOVER_FORMAT, Handover, HandoverState};
pub use announcer::{Announcer, Config, HookSettings, Listening, Peers, Settings, View};
pub use reachability::{Groups, Pinger, Reachability};
pub use senders::{Sender, SenderCapture};
