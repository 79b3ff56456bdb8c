//! Which listeners of the cluster receive what is sent to an address and port.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use guideway_model::node::{BindAddress, BindResult, NodeRecord, Protocol, SocketKey};
use guideway_model::plan::Listener;
use guideway_model::{NodeId, Plan, State};

use crate::system::routing::RoutingTable;

/// The listeners of one plan on the nodes of one state.
pub(super) struct Reachability<'a> {
    plan: &'a Plan,
    state: &'a State,
    own: NodeId,
    ports: BTreeSet<(Protocol, u16)>,
    /// `None` where `AF_NETLINK` is forbidden: only loopback addresses are known to be local then.
    routing: LazyCell<Option<RoutingTable>>,
    local: BTreeMap<IpAddr, bool>,
}

impl<'a> Reachability<'a> {
    pub(super) fn new(plan: &'a Plan, state: &'a State, own: NodeId) -> Reachability<'a> {
        let sockets = plan.listeners.iter().map(|listener| listener.socket);
        Reachability {
            plan,
            state,
            own,
            ports: sockets.map(|socket| (socket.protocol, socket.port)).collect(),
            routing: LazyCell::new(|| RoutingTable::open().ok()),
            local: BTreeMap::new(),
        }
    }

    pub(super) fn has_port(&self, protocol: Protocol, port: u16) -> bool {
        self.ports.contains(&(protocol, port))
    }

    /// The listener that receives what this node sends to `endpoint`. One that has exactly this address goes before a wildcard.
    pub(super) fn listener_at(&mut self, protocol: Protocol, endpoint: SocketAddr) -> Option<&'a Listener> {
        let (listeners, state) = (&self.plan.listeners, self.state);
        // The kernel delivers what is sent to the unspecified address to the loopback.
        let ip = match endpoint.ip().to_canonical() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        [BindAddress::Exactly(ip), BindAddress::NodeDefault]
            .into_iter()
            .find_map(|address| {
                let socket = SocketKey {
                    protocol,
                    address,
                    port: endpoint.port(),
                };
                let place = listeners
                    .binary_search_by_key(&socket, |listener| listener.socket)
                    .ok()?;
                let is_received = state.nodes().any(|(id, node)| self.receives(id, node, socket, ip));
                is_received.then(|| listeners[place].as_ref())
            })
    }

    fn receives(&mut self, id: NodeId, node: &NodeRecord, socket: SocketKey, ip: IpAddr) -> bool {
        // Something else has the port there, such as the very server that the endpoint means.
        if matches!(node.binds.get(&socket), Some(BindResult::Failed(_))) {
            return false;
        }
        match (socket.address, node.facts.data_address) {
            (BindAddress::NodeDefault, Some(bound)) if !bound.is_unspecified() => bound.to_canonical() == ip,
            (BindAddress::NodeDefault, Some(bound)) if bound.is_ipv4() != ip.is_ipv4() => false,
            (BindAddress::NodeDefault, _) => self.has_address(id, node, ip),
            (BindAddress::Exactly(_), _) => {
                // A node reports the addresses that it lacks before it reports its binds.
                let is_reported =
                    self.state.level() >= State::NONLOCAL_ADDRESSES && node.live && node.binds.contains_key(&socket);
                (is_reported && !node.nonlocal_addresses.contains(&ip)) || self.has_address(id, node, ip)
            }
        }
    }

    /// Of another node only floating addresses and its peer address are known.
    fn has_address(&mut self, id: NodeId, node: &NodeRecord, ip: IpAddr) -> bool {
        if self.state.is_announced(ip) {
            return true;
        }
        if id != self.own {
            let peer = node.facts.peer_address.parse::<SocketAddr>();
            return !ip.is_loopback() && peer.is_ok_and(|peer| peer.ip().to_canonical() == ip);
        }
        let is_local = || Option::as_ref(&self.routing).and_then(|table| table.is_local(ip).ok());
        *self
            .local
            .entry(ip)
            .or_insert_with(|| is_local().unwrap_or(ip.is_loopback()))
    }
}
