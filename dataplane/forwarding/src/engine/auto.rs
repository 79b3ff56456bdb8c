//! Decides between NAT and the proxy for the listeners in mode Auto.
//!
//! A listener is proxied until an endpoint has answered a probe from the NAT source address, so Auto never costs a new service any
//! traffic. Only a holder of that address gets the answers. The other nodes follow its decision, and so keep it through a failover.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::node::SocketKey;
use guideway_plan::plan::Pool;

use super::endpoint_probes::Evidence;
use super::listeners::path_problem;
use super::services::{AutoKey, Service};
use super::{EndpointProbes, Engine, Inputs, Routes, Services};

/// The mode that a listener should have on this node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Nat,
    /// Proxied until the probes have a result.
    Probing,
    /// With the reason, if there is one to report.
    Proxy(Option<String>),
    /// The mode of the node that gets the traffic. Only that node reports it, since a standby switches a little later.
    Standby {
        is_nat: bool,
    },
}

impl Engine {
    pub(crate) fn set_services(&mut self, mut services: Services) {
        services.set_auto_nat(&self.inputs.auto_nat);
        (self.inputs.services, self.is_stale) = (Some(services), true);
    }

    pub(crate) fn auto_candidates(&mut self) -> BTreeSet<SocketKey> {
        let nat = self.wanted_auto_nat().filter(|(_, pool)| pool.is_none());
        nat.map(|(socket, _)| socket).collect()
    }

    fn wanted_auto_nat(&mut self) -> impl Iterator<Item = AutoKey> {
        let decisions = self.auto_decisions().into_iter();
        let nat =
            decisions.filter(|(_, decision)| matches!(decision, Decision::Nat | Decision::Standby { is_nat: true }));
        nat.map(|(service, _)| service.auto_key())
    }

    /// A service that starts in the proxy needs no preparation there, and follows its decision at once.
    pub(crate) fn set_auto_nat(&mut self, listeners: BTreeSet<SocketKey>) {
        let mut nat: BTreeSet<AutoKey> = self.wanted_auto_nat().filter(|(_, pool)| pool.is_some()).collect();
        nat.extend(listeners.into_iter().map(|socket| (socket, None)));
        if self.inputs.auto_nat != nat {
            self.inputs
                .services
                .iter_mut()
                .for_each(|services| services.set_auto_nat(&nat));
            (self.inputs.auto_nat, self.is_stale) = (nat, true);
            self.reconcile(false);
        }
    }

    pub(super) fn auto_decisions(&mut self) -> Vec<(&Service, Decision)> {
        let (inputs, error) = (&self.inputs, &self.error);
        let mut running = self.running.as_mut().filter(|running| running.has_table());
        let auto = inputs.forwardable().filter(|(service, _)| service.is_auto);
        auto.map(|(service, pool)| match &mut running {
            Some(running) => (
                service,
                decide(
                    &running.endpoint_probes,
                    &mut running.program.routes,
                    inputs,
                    service,
                    pool,
                ),
            ),
            None => (service, Decision::Proxy(error.clone())),
        })
        .collect()
    }
}

fn decide(
    endpoint_probes: &EndpointProbes,
    routes: &mut Routes,
    inputs: &Inputs,
    service: &Service,
    pool: &Pool,
) -> Decision {
    if let Some(obstacle) = obstacle(routes, inputs, service, pool) {
        return Decision::Proxy(Some(obstacle));
    }
    // The proxy needs the same return path, so a probe of it decides nothing.
    if service.preserves_client_address {
        return Decision::Nat;
    }
    let (key, address) = (service.auto_key(), service.address);
    let mut peers = inputs.connected().map(|(_, status)| status);
    if inputs.is_standby(address) {
        let is_nat = peers.any(|peer| peer.held.contains(&address) && peer.auto_nat.contains(&key));
        return Decision::Standby { is_nat };
    }
    let has_source =
        inputs.is_listener_source(address) || inputs.own_sources().any(|source| source.is_ipv4() == address.is_ipv4());
    let proxy = |reason: &str| Decision::Proxy(Some(reason.to_owned()));
    match endpoint_probes.evidence(inputs, service, pool) {
        _ if !has_source => proxy("the node does not hold its NAT source address"),
        Evidence::Blocked(endpoint, source) if is_on_node(routes, inputs, endpoint.ip()) => proxy(&format!(
            "endpoint {endpoint} is on a node, and does not answer the NAT source address {source}; admit that address in the \
             node's firewall, and run a container in the host's network instead of publishing its port"
        )),
        Evidence::Blocked(endpoint, source) => proxy(&format!("endpoint {endpoint}: {}", blocked(source))),
        Evidence::Answered => Decision::Nat,
        Evidence::Pending if inputs.auto_nat.contains(&key) || peers.any(|peer| peer.auto_nat.contains(&key)) => {
            Decision::Nat
        }
        Evidence::Pending => Decision::Probing,
        Evidence::Silent => proxy(
            "no endpoint answers a TCP SYN, so NAT cannot be verified; if a firewall drops it, set forwarding.mode to NAT",
        ),
    }
}

fn is_on_node(routes: &Routes, inputs: &Inputs, address: IpAddr) -> bool {
    routes.host.addresses.contains(&address) || inputs.peer_addresses().contains(&address)
}

/// Why NAT would not serve every client that the proxy serves, whatever the probes say.
fn obstacle(routes: &mut Routes, inputs: &Inputs, service: &Service, pool: &Pool) -> Option<String> {
    if let Some(interface) = routes.host.lro.first() {
        return Some(format!(
            "LRO is on for {interface}; run `ethtool -K {interface} lro off`"
        ));
    }
    // With both families, each listener address takes the endpoints of its own.
    let is_same_family = |endpoint: &std::net::SocketAddr| endpoint.is_ipv4() == service.address.is_ipv4();
    let (same, other): (Vec<_>, Vec<_>) = pool
        .ready()
        .filter_map(|entry| pool.address(entry))
        .partition(is_same_family);
    if let (None, Some(endpoint)) = (same.first(), other.first()) {
        return Some(format!(
            "endpoint {endpoint}: the kernel does not translate between IPv4 and IPv6"
        ));
    }
    let unreachable = |endpoint| {
        Some(format!(
            "endpoint {endpoint}: {}",
            path_problem(routes, service, endpoint)?
        ))
    };
    let refusal = || {
        inputs
            .refusal(service, pool)
            .map(|(endpoint, detail)| format!("endpoint {endpoint}: {detail}"))
    };
    inputs
        .source_problem(service)
        .or_else(refusal)
        .or_else(|| same.into_iter().find_map(unreachable))
}

impl Inputs {
    /// Whether another node gets the traffic of an address, and this one does not.
    pub(super) fn is_standby(&self, address: IpAddr) -> bool {
        !self.cluster.holds(address) && self.connected().any(|(_, peer)| peer.held.contains(&address))
    }
}

pub(super) fn blocked(source: IpAddr) -> String {
    format!(
        "it answers the node's own address but not the NAT source address {source}; admit that address in its firewall and route it \
         to the nodes, or add an IPAddressPool with purpose Source on its subnet"
    )
}
