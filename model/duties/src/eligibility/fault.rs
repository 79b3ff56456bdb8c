//! Faults that keep a node from carrying the traffic of a floating address.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use guideway_plan::floating::MoveReason;
use serde::{Deserialize, Serialize};

/// Variant names are part of the wire format. A node that cannot decode an offer takes it for an empty one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fault {
    /// The node hears from no leader.
    NoLeader,
    /// It cannot renew its leases on single writers.
    NoLease,
    /// It has stopped applying the log.
    Stalled,
    /// Another tc program keeps packets from its BPF program.
    Bypassed,
    /// On the interface of another address that NAT flows pass.
    NoCarrier(IpAddr),
    /// With the route's `namespace/name`.
    Unreachable(String),
    /// From the peers, on the interface of an address that NAT flows pass.
    Isolated(IpAddr),
    /// With the route's `namespace/name`.
    SourceBlocked(String),
    /// Other nodes hold all of this node's NAT source addresses of the listener's family.
    NoSource,
    /// It has started without the flows of a live peer.
    NoFlows,
    /// Its BGP sessions are down, so it may have no route for the replies to its NAT source addresses.
    NoBgpSession,
}

/// The faults of the links and the BPF program that one address depends on.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The faults that are certain.
    pub faults: BTreeSet<Fault>,
    /// The faults, and those that cannot be ruled out.
    pub possible: BTreeSet<Fault>,
    /// Whether the node has lost the endpoints of all of the address's routes.
    pub serves_nothing: bool,
}

impl Fault {
    /// The fault without names and addresses, for anonymous readers.
    pub fn summary(&self) -> &'static str {
        match self {
            Fault::NoLeader => "it has no leader",
            Fault::NoLease => "it cannot renew its leases on single writers",
            Fault::Stalled => "it has stopped applying the Raft log",
            Fault::Bypassed => "another tc program keeps packets from its BPF program",
            Fault::NoCarrier(_) | Fault::Isolated(_) => "NAT needs one of its links, which has failed",
            Fault::Unreachable(_) | Fault::SourceBlocked(_) => "no endpoint of a route answers it",
            Fault::NoSource => "other nodes hold its NAT source addresses",
            Fault::NoFlows => "it lacks the flows of another node",
            Fault::NoBgpSession => "it has no BGP session",
        }
    }

    /// Whether it is a fault of the node's part in Raft, and not of its data path.
    pub(super) fn is_of_consensus(&self) -> bool {
        matches!(self, Fault::NoLeader | Fault::NoLease | Fault::Stalled)
    }

    pub(super) fn route(&self) -> Option<&str> {
        match self {
            Fault::Unreachable(route) | Fault::SourceBlocked(route) => Some(route),
            _ => None,
        }
    }

    pub(super) fn move_reason(&self) -> MoveReason {
        if self.is_of_consensus() {
            MoveReason::OwnerBehind
        } else {
            MoveReason::Requested
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::NoCarrier(address) => write!(f, "NAT also needs the interface of {address}, which has no carrier"),
            Fault::Unreachable(route) => write!(f, "no endpoint of route {route} answers its probes any more"),
            Fault::Isolated(address) => write!(f, "NAT needs the interface of {address}, where it hears no other node"),
            Fault::SourceBlocked(route) => write!(f, "no endpoint of route {route} answers its NAT source address"),
            Fault::NoLeader
            | Fault::NoLease
            | Fault::Stalled
            | Fault::Bypassed
            | Fault::NoSource
            | Fault::NoFlows
            | Fault::NoBgpSession => f.write_str(self.summary()),
        }
    }
}
