//! The heartbeat message. Fields are encoded by position: a change needs a new version in `wire.rs`.

use std::net::IpAddr;

use guideway_plan::floating::MoveReason;
use guideway_plan::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// One node's state on one segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender and its timestamp.
    pub sender: Echo,
    /// The log index that the sender has applied; `None` if it takes no addresses.
    pub applied: Option<u64>,
    /// The latest heartbeat that it has received from each peer.
    pub echoes: Vec<Echo>,
    /// Its role for each address. Any subset is a valid heartbeat, so a long one can be split.
    pub records: Vec<Record>,
}

/// Identifies a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    /// Its sender.
    pub node: NodeId,
    /// The start of the sender's process.
    pub incarnation: Incarnation,
    /// The sender's monotonic clock, which only the sender compares with the time.
    pub sent_us: u64,
}

/// One node's state for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The address.
    pub address: IpAddr,
    /// The node's own part.
    pub role: Role,
    /// The owner that it sees, or else the claim that it acknowledges.
    pub supports: Option<Support>,
}

/// A node's part for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It cannot take the address. It still votes.
    Ineligible,
    /// It could take the address.
    Standby,
    /// It asks for the address, or is adding it to its interface.
    Claimant {
        /// The epoch that it would own it in.
        epoch: u32,
    },
    /// The address is on its interface.
    Owner {
        /// Its epoch.
        epoch: u32,
        /// Why it took the address.
        reason: MoveReason,
        /// The node that should take over now, and why.
        handover: Option<(NodeId, MoveReason)>,
    },
    /// An owner whose hook has not succeeded yet. Only routed heartbeats have it.
    PendingOwner {
        /// Its epoch.
        epoch: u32,
        /// Why it took the address.
        reason: MoveReason,
        /// The node that should take over now, and why.
        handover: Option<(NodeId, MoveReason)>,
    },
}

/// An acknowledgement. In a routed heartbeat, a node that neither owns nor claims the address names itself to reject an outdated
/// owner or claim; the epoch is then the highest that it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Support {
    /// The owner or claimant.
    pub node: NodeId,
    /// Its epoch.
    pub epoch: u32,
    /// Whether it is an owner.
    pub owns: bool,
}
