//! Floating addresses on one node: which of them it holds, and how the network learns that.
//!
//! [`core`] is pure. It decides who owns each Layer 2 address from heartbeats, probe answers and the time, without Raft and without a
//! disk. [`Announcer`] is the shell: it sends heartbeats, ARP and NDP, and leases addresses from the kernel. A BGP address is only
//! leased on loopback; a routing daemon exports it. An address with a hook has an owner too, elected by routed heartbeats; the
//! caller runs the hook.
#![forbid(unsafe_code)]

mod announcer;
pub mod bgp;
pub mod core;
pub mod host;
pub mod metrics;
mod reachability;
pub mod wire;

pub use announcer::handover::{HANDOVER_FORMAT, Handover, HandoverState};
pub use announcer::{Announcer, Config, HookSettings, Listening, Settings, View};
pub use reachability::{Groups, Pinger, Reachability};
