//! The forwarder's configuration and its view of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::NodeId;

/// Startup configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The UDP port of replication records; the same on every node.
    pub port: u16,
    /// Slots of the flow table, which holds the flows of all nodes. When it is full, new flows are dropped.
    pub max_flows: u32,
    /// Endpoints tried for one flow.
    pub max_tries: u8,
    /// The idle timeout of TCP connections, where no policy sets one.
    pub idle_timeout: Duration,
    /// The idle timeout of UDP flows, where no policy sets one.
    pub udp_idle_timeout: Duration,
    /// UDP flows of one listener, where no policy sets a limit.
    pub udp_max_flows: u32,
    /// UDP flows of one client on one listener, where no policy sets a limit.
    pub udp_max_flows_per_client: u32,
    /// Whether flows are replicated. Only the negative control of the tests turns this off.
    pub replicates: bool,
}

/// The cluster as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The address at which the other nodes reach this one.
    pub own_address: Option<IpAddr>,
    /// The other members.
    pub peers: BTreeMap<NodeId, Member>,
    /// The addresses that the nodes announce, and all NAT source addresses.
    pub addresses: BTreeMap<IpAddr, FloatingAddress>,
    /// The addresses that this node holds now.
    pub held: BTreeSet<IpAddr>,
    /// Those of them that a hosting provider may route to another node, so that probes from them prove nothing.
    pub unrouted: BTreeSet<IpAddr>,
    /// Whether a peer that is not live has no share of the cluster's limits: a witness confirms that this node is in the majority.
    pub is_liveness_confirmed: bool,
    /// Whether the node hears from a leader, so that `is_live` is current.
    pub has_leader: bool,
}

/// Another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The address of its peer transport, if its name resolves.
    pub address: Option<IpAddr>,
    /// Whether the cluster agrees that it is alive.
    pub is_live: bool,
}

/// An address of an IPAddressPool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FloatingAddress {
    /// The pool's interface, if it names one.
    pub interface: Option<String>,
    /// For a NAT source address, the only node that allocates its ports.
    pub home: Option<NodeId>,
}

impl Cluster {
    /// Whether the node can receive packets for an address. Of one that is not announced, it cannot tell.
    pub(crate) fn holds(&self, address: IpAddr) -> bool {
        self.held.contains(&address) || !self.addresses.contains_key(&address)
    }
}
