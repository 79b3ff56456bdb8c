//! Faults of the host that impair kernel forwarding, second chances or floating addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The results of the probes of endpoints and peers.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProbeResults {
    /// The endpoints that have answered the last SYNs from the node's own address; `None` while the node cannot send any.
    pub answered: Option<BTreeSet<SocketAddr>>,
    /// The endpoints that answer the node's own address, but not its NAT source address.
    pub blocked: BTreeSet<SocketAddr>,
    /// The floating addresses on whose interface no peer is heard.
    pub isolated: BTreeSet<IpAddr>,
}

/// The cause of a fault. `docs/runbook.md` has the remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HostProblem {
    /// The node needs the program and has the capabilities, but cannot load it.
    ProgramNotLoaded,
    /// The program is loaded, but a filter or a map cannot be written.
    ProgramNotAttached,
    /// The routing rule or a route for second chances cannot be added, another rule captures its packets, or a switch drops them.
    SecondChanceUnavailable,
    /// A NIC merges received segments into packets that cannot be forwarded.
    LargeReceiveOffload,
    /// Another tc program keeps packets from this one.
    ProgramBypassed,
    /// A peer's replication records do not arrive.
    RecordsLost,
    /// A live peer's flows do not arrive, and the node has started without them.
    FlowTransferStalled,
    /// No peer's probes arrive on an interface with floating addresses.
    InterfaceIsolated,
    /// An endpoint answers the node's own address, but not one of its NAT source addresses.
    SourceAddressBlocked,
    /// The host's BGP daemon has no session.
    BgpSessionsDown,
    /// New connections come faster than the node follows them, or than its table has room for.
    ConnectionRateHigh,
}

impl HostProblem {
    pub(crate) const ALL: [HostProblem; 11] = [
        HostProblem::ProgramNotLoaded,
        HostProblem::ProgramNotAttached,
        HostProblem::SecondChanceUnavailable,
        HostProblem::LargeReceiveOffload,
        HostProblem::ProgramBypassed,
        HostProblem::RecordsLost,
        HostProblem::FlowTransferStalled,
        HostProblem::InterfaceIsolated,
        HostProblem::SourceAddressBlocked,
        HostProblem::BgpSessionsDown,
        HostProblem::ConnectionRateHigh,
    ];

    /// Its name in the API and in metrics.
    pub fn reason(self) -> &'static str {
        match self {
            HostProblem::ProgramNotLoaded => "ProgramNotLoaded",
            HostProblem::ProgramNotAttached => "ProgramNotAttached",
            HostProblem::SecondChanceUnavailable => "SecondChanceUnavailable",
            HostProblem::LargeReceiveOffload => "LargeReceiveOffload",
            HostProblem::ProgramBypassed => "ProgramBypassed",
            HostProblem::RecordsLost => "RecordsLost",
            HostProblem::FlowTransferStalled => "FlowTransferStalled",
            HostProblem::InterfaceIsolated => "InterfaceIsolated",
            HostProblem::SourceAddressBlocked => "SourceAddressBlocked",
            HostProblem::BgpSessionsDown => "BgpSessionsDown",
            HostProblem::ConnectionRateHigh => "ConnectionRateHigh",
        }
    }
}
