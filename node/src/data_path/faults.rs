//! Faults that keep a node from carrying the traffic of a floating address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// For each address that a node could hold, the faults that it cannot rule out.
pub(crate) type AddressFaults = BTreeMap<IpAddr, BTreeSet<Fault>>;

/// Variant names are part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Fault {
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
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Bypassed => write!(f, "another tc program keeps packets from its BPF program"),
            Fault::NoCarrier(address) => write!(f, "NAT also needs the interface of {address}, which has no carrier"),
            Fault::Unreachable(route) => write!(f, "no endpoint of route {route} answers its probes any more"),
            Fault::Isolated(address) => write!(f, "NAT needs the interface of {address}, where it hears no other node"),
            Fault::NoSource => write!(f, "other nodes hold its NAT source addresses"),
            Fault::SourceBlocked(route) => write!(f, "no endpoint of route {route} answers its NAT source address"),
        }
    }
}
