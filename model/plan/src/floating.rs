//! Node reports and assignments for floating addresses.

use std::net::IpAddr;

use guideway_resources::resource::Announce;
use serde::{Deserialize, Serialize};

use crate::node::NodeId;

pub use guideway_resources::resource::MoveReason;

/// One node's view of a floating address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressReport {
    /// Layer2 and Hook: the owner according to heartbeats, which may be a node that cannot reach the leader. BGP: the reporting node, if it
    /// holds the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Ownership>,
    /// Why the node cannot serve the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<AddressProblem>,
    /// Members with which it has exchanged no heartbeats on the address's interface for some seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unheard: Vec<NodeId>,
    /// What the node knows of its BGP daemon; `None` if it has seen none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bgp: Option<BgpState>,
    /// Hook: the calls of the reporting node, if it is the owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook: Option<HookReport>,
    /// Hook: the reporting node is a previous owner, and still serves the address because the provider may still route it there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retained: bool,
}

impl AddressReport {
    /// Whether the reporting node, which is `node`, serves the address.
    pub fn is_held_by(&self, node: NodeId) -> bool {
        self.retained || self.owner.is_some_and(|owner| owner.node == node)
    }
}

/// An owner's hook calls since it took an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookReport {
    /// Whether one has succeeded.
    pub routed: bool,
    /// Failures since the last success.
    pub failures: u32,
    /// The cause of the last failure, also after a success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// Whether a node's BGP daemon advertises an address. The variants are ordered from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BgpState {
    /// The daemon says that it advertises the address to an established peer.
    Advertised,
    /// The daemon has a TCP connection on the BGP port. No socket is configured to ask it for more.
    Connected,
    /// The node has not held the address for long enough to expect an advertisement.
    Pending,
    /// The daemon's socket cannot be queried, for this cause.
    QueryFailed(String),
    /// The daemon has a session, and does not advertise the address.
    NotAdvertised,
    /// The daemon has no established session.
    SessionsDown,
}

/// The message of a node that withdraws an address because of `withdrawWhenDown`.
pub const WITHDRAWN: &str =
    "withdrawn, because none of its routes has a healthy endpoint and the pool has withdrawWhenDown";

/// A node's decision to leave an address to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Yield {
    /// The reason of the move.
    pub reason: MoveReason,
    /// Whether the node gives the address up, and does not take it, even if it hears no standby. It knows of a better node by other means.
    pub is_firm: bool,
    /// The problem to report, once the cause is certain.
    pub message: Option<String>,
}

/// One node's tenure of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The owner.
    pub node: NodeId,
    /// Higher than that of every earlier owner that the node knew of.
    pub epoch: u32,
    /// Why it took the address.
    pub reason: MoveReason,
}

/// Why a node cannot serve an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressProblem {
    /// The cause.
    pub kind: ProblemKind,
    /// Details and remedy.
    pub message: String,
}

/// The causes of an [`AddressProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProblemKind {
    /// Another host answers for the address, or something else has configured it on this node.
    AddressInUse,
    /// The process lacks a capability or an address family.
    MissingCapabilities,
    /// No interface matches.
    NoInterface,
    /// The interface is down.
    NoCarrier,
    /// The node could bind none of the address's ports.
    NotListening,
    /// A system call failed.
    SystemError,
    /// The node lacks the pool's hook, or the hook kept failing there.
    HookFailed,
}

impl ProblemKind {
    /// The reason in a condition.
    pub fn reason(self) -> &'static str {
        match self {
            ProblemKind::AddressInUse => "AddressInUse",
            ProblemKind::MissingCapabilities => "MissingCapabilities",
            ProblemKind::NoInterface => "NoInterface",
            ProblemKind::NoCarrier => "NoCarrier",
            ProblemKind::NotListening => "NotListening",
            ProblemKind::SystemError => "SystemError",
            ProblemKind::HookFailed => "HookFailed",
        }
    }
}

/// An address that the nodes must announce, as the replicated state has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The address.
    pub address: IpAddr,
    /// Layer2, BGP or Hook.
    pub announce: Announce,
    /// The pool's interface, if it names one.
    pub interface: Option<String>,
    /// Every member, in rendezvous-hash order for this address.
    pub order: Vec<NodeId>,
    /// Members that failed to bind one of the address's ports. They take it last.
    pub impaired: Vec<NodeId>,
    /// The last recorded owner.
    pub owner: Option<NodeId>,
    /// The highest recorded epoch.
    pub epoch: u32,
    /// The target of a requested or planned move, or the home node of a source address.
    pub move_to: Option<NodeId>,
    /// The leader's order of succession; empty without `placement`. Nodes learn of a change at different times, so `order` still
    /// decides between two claims.
    pub placement: Vec<NodeId>,
    /// The name of the pool's hook.
    pub hook: Option<String>,
}

impl Assignment {
    /// Every member, in the order of succession.
    pub fn succession(&self) -> Vec<NodeId> {
        let mut nodes = self.order.clone();
        nodes.sort_by_key(|node| {
            let position = self.placement.iter().position(|placed| placed == node);
            position.unwrap_or(usize::MAX)
        });
        nodes
    }
}
