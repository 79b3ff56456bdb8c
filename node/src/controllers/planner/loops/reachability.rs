//! Finds the cluster's listeners that an address and port lead to.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindResult, Protocol};
use guideway_plan::plan::Listener;
use guideway_plan::{NodeId, Plan};
use guideway_state::State;

use crate::system::routing::RoutingTable;

/// The listeners of one plan on the nodes of one state.
pub(super) struct Reachability<'a> {
    plan: &'a Plan,
    state: &'a State,
    own: NodeId,
    /// Whether some listener has a port, for TCP and for UDP.
    ports: [Vec<bool>; 2],
    /// `None` where `AF_NETLINK` is forbidden: only loopback addresses are known to be local then.
    routing: LazyCell<Option<RoutingTable>>,
    local: BTreeMap<IpAddr, bool>,
}

impl<'a> Reachability<'a> {
    pub(super) fn new(plan: &'a Plan, state: &'a State, own: NodeId) -> Reachability<'a> {
        let mut ports = [(); 2].map(|()| vec![false; 1 << u16::BITS]);
        for listener in &plan.listeners {
            let (first, last) = listener.ports().into_inner();
            ports[listener.socket.protocol as usize][first.into()..=last.into()].fill(true);
        }
        Reachability {
            plan,
            state,
            own,
            ports,
            routing: LazyCell::new(|| RoutingTable::open().ok()),
            local: BTreeMap::new(),
        }
    }

    pub(super) fn has_port(&self, protocol: Protocol, port: u16) -> bool {
        self.ports[protocol as usize][usize::from(port)]
    }

    /// The listeners that this node reaches at `ports` of `ip`. For a single port, an exact address takes precedence
    /// over a wildcard.
    pub(super) fn listeners_at(
        &mut self,
        protocol: Protocol,
        ip: IpAddr,
        ports: &RangeInclusive<u16>,
    ) -> Vec<&'a Listener> {
        let (listeners, state) = (&self.plan.listeners, self.state);
        // The kernel delivers what is sent to the unspecified address to the loopback.
        let ip = match ip.to_canonical() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let mut found = Vec::new();
        for address in [BindAddress::Exactly(ip), BindAddress::NodeDefault] {
            let (first, last) = ((protocol, address, *ports.start()), (protocol, address, *ports.end()));
            let at = |listener: &Listener, port: u16| (listener.socket.protocol, listener.socket.address, port);
            let before = listeners.partition_point(|listener| at(listener, *listener.ports().end()) < first);
            let following = listeners[before..].iter().map(|listener| &**listener);
            for listener in following.take_while(|listener| at(listener, listener.socket.port) <= last) {
                if state
                    .serving_nodes()
                    .any(|(id, node)| self.receives(id, node, listener, ip))
                {
                    found.push(listener);
                }
            }
            if first == last && !found.is_empty() {
                break;
            }
        }
        found
    }

    fn receives(&mut self, id: NodeId, node: &NodeRecord, listener: &Listener, ip: IpAddr) -> bool {
        let socket = listener.socket;
        // Another process holds the port there, perhaps the intended server. A range still has its other ports.
        if listener.port_range().is_none() && matches!(node.binds.get(&socket), Some(BindResult::Failed(_))) {
            return false;
        }
        match (socket.address, node.facts.data_address) {
            (BindAddress::NodeDefault, Some(bound)) if !bound.is_unspecified() => bound.to_canonical() == ip,
            (BindAddress::NodeDefault, Some(bound)) if bound.is_ipv4() != ip.is_ipv4() => false,
            (BindAddress::NodeDefault, _) => self.has_address(id, node, ip),
            (BindAddress::Exactly(_), _) => {
                // A node reports the addresses that it lacks before it reports its binds.
                let is_reported = node.live && node.binds.contains_key(&socket);
                (is_reported && !node.nonlocal_addresses.contains(&ip)) || self.has_address(id, node, ip)
            }
        }
    }

    /// For another node, only floating addresses and its peer address are known.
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
