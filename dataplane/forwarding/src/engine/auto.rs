//! Decides between NAT and the proxy for the listeners in mode Auto.
//!
//! A listener gets NAT once its endpoints have answered probes from the NAT source address. Until that is decided, new connections wait
//! (`auto/waiting.rs`). Only a holder of the address gets the answers. The other nodes follow its decision, and so keep it through a
//! failover.

mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::Pool;

pub(super) use self::waiting::{LONGEST_WAIT, Wait, WaitingSyns};
use super::endpoint_probes::{Evidence, keys};
use super::listeners::path_problem;
use super::services::{AutoKey, Service};
use super::{EndpointProbes, Engine, Inputs, Program, Routes, Services, now};

/// The state of the services in mode Auto.
#[derive(Default)]
pub(super) struct AutoModes {
    /// The listeners that are forwarded.
    pub(super) nat: BTreeSet<AutoKey>,
    /// The listeners whose probes have failed, here or on the node that this one follows.
    pub(super) failed: BTreeSet<AutoKey>,
    /// The TCP services whose new connections wait.
    pub(super) undecided: BTreeMap<AutoKey, Arc<Wait>>,
    /// The listeners whose wait is over without a decision.
    overdue: BTreeSet<AutoKey>,
}

/// The mode that a listener should have on this node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) mode: Mode,
    /// Why it is proxied, if there is a reason to report.
    pub(super) reason: Option<String>,
    pub(super) basis: Basis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Nat,
    /// Proxied, because probes have failed.
    Failed,
    /// Proxied, whatever probes say.
    Proxy,
    Undecided,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    Own,
    /// The node's probes have no result yet.
    Probing,
    /// It is the mode of the node that gets the traffic. Only that node reports it, since a standby switches a little later.
    Standby,
}

impl Decision {
    fn new(mode: Mode, basis: Basis) -> Decision {
        let reason = None;
        Decision { mode, reason, basis }
    }

    fn because(mode: Mode, reason: String) -> Decision {
        let (reason, basis) = (Some(reason), Basis::Own);
        Decision { mode, reason, basis }
    }
}

/// Whether the proxy must list the service's flows before the kernel takes it.
fn needs_preparation((socket, pool): &AutoKey) -> bool {
    socket.protocol == Protocol::Udp && pool.is_none()
}

impl Engine {
    pub(crate) fn set_services(&mut self, mut services: Services) {
        services.set_auto_nat(&self.inputs.auto.nat);
        (self.inputs.services, self.is_stale) = (Some(services), true);
    }

    pub(crate) fn auto_candidates(&mut self) -> BTreeSet<SocketKey> {
        let decisions = self.auto_decisions().into_iter();
        let nat = decisions.filter(|(service, decision)| decision.mode == Mode::Nat && !service.starts_in_proxy);
        nat.map(|(service, _)| service.names.socket).collect()
    }

    /// Only UDP listeners wait for this call. The others follow their decision at once.
    pub(crate) fn set_auto_nat(&mut self, listeners: BTreeSet<SocketKey>) {
        let prepared = listeners.into_iter().map(|socket| (socket, None));
        self.follow_decisions(prepared.filter(needs_preparation).collect());
        self.reconcile(false);
    }

    pub(super) fn update_auto(&mut self) {
        self.findings_cache.clear();
        let prepared = self.inputs.auto.nat.iter().copied().filter(needs_preparation);
        self.follow_decisions(prepared.collect());
    }

    /// Marks the maps as stale if a mode changes.
    fn follow_decisions(&mut self, mut nat: BTreeSet<AutoKey>) {
        let decisions = self.auto_decisions().into_iter();
        let modes = Vec::from_iter(decisions.map(|(service, decision)| (service.auto_key(), decision.mode)));
        let (before, mut after) = (&self.inputs.auto, AutoModes::default());
        for (key, mode) in modes {
            match mode {
                Mode::Nat if needs_preparation(&key) => {}
                Mode::Nat => drop(nat.insert(key)),
                Mode::Failed => drop(after.failed.insert(key)),
                Mode::Undecided if key.0.protocol == Protocol::Tcp => {
                    let wait = before.undecided.get(&key).cloned().unwrap_or_default();
                    match before.overdue.contains(&key) || wait.is_over(now()) {
                        true => drop(after.overdue.insert(key)),
                        false => drop(after.undecided.insert(key, wait)),
                    }
                }
                Mode::Undecided | Mode::Proxy => {}
            }
        }
        self.is_stale |= before.nat != nat || !before.undecided.keys().eq(after.undecided.keys());
        if let Some(services) = self.inputs.services.as_mut().filter(|_| before.nat != nat) {
            services.set_auto_nat(&nat);
        }
        self.inputs.auto = AutoModes { nat, ..after };
    }

    pub(super) fn auto_decisions(&mut self) -> Vec<(&Service, Decision)> {
        let (inputs, error, is_standing_by) = (&self.inputs, &self.error, self.is_standing_by);
        let mut running = self.running.as_mut().filter(|running| running.has_table());
        let auto = inputs.forwardable().filter(|(service, _)| service.is_auto);
        auto.map(|(service, pool)| {
            let mut decision = match &mut running {
                Some(running) => decide(&running.endpoint_probes, &mut running.program, inputs, service, pool),
                None => Decision {
                    reason: error.clone(),
                    ..Decision::new(Mode::Proxy, Basis::Own)
                },
            };
            // In an upgrade, the previous process has proxied it, and this one cannot probe yet.
            if is_standing_by && decision.mode == Mode::Undecided && decision.basis == Basis::Probing {
                decision.mode = Mode::Failed;
            }
            (service, decision)
        })
        .collect()
    }
}

fn decide(
    endpoint_probes: &EndpointProbes,
    program: &mut Program,
    inputs: &Inputs,
    service: &Service,
    pool: &Pool,
) -> Decision {
    if let Some(obstacle) = obstacle(&mut program.routes, inputs, service, pool) {
        return Decision::because(Mode::Proxy, obstacle);
    }
    // The proxy needs the same return path, so a probe of it decides nothing.
    if service.preserves_client_address {
        return Decision::new(Mode::Nat, Basis::Own);
    }
    let (key, address) = (service.auto_key(), service.address);
    let peers = || inputs.connected().map(|(_, status)| status);
    let followed = |is_nat, has_failed| match (is_nat, has_failed) {
        (true, _) => Mode::Nat,
        (false, true) => Mode::Failed,
        (false, false) if !service.preserves_client_address && keys(inputs, service, pool).next().is_none() => {
            Mode::Proxy
        }
        (false, false) => Mode::Undecided,
    };
    if inputs.is_standby(address) {
        let holders = || peers().filter(|peer| peer.held.contains(&address));
        let is_nat = holders().any(|peer| peer.auto_nat.contains(&key));
        let has_failed = holders().any(|peer| peer.auto_failed.contains(&key));
        return Decision::new(followed(is_nat, has_failed), Basis::Standby);
    }
    let has_failed = || inputs.auto.failed.contains(&key) || peers().any(|peer| peer.auto_failed.contains(&key));
    let lacks_source = |(endpoint, listener): (SocketAddr, Option<IpAddr>)| {
        listener.is_none() && program.sources.of(endpoint.ip()).is_empty()
    };
    // It comes home a moment after the node has started.
    if keys(inputs, service, pool).any(lacks_source) {
        return Decision::because(
            Mode::Undecided,
            "the node does not hold its NAT source address".to_owned(),
        );
    }
    let reason = match endpoint_probes.evidence(inputs, service, pool) {
        Evidence::Answered => return Decision::new(Mode::Nat, Basis::Own),
        Evidence::Pending => {
            let is_nat = inputs.auto.nat.contains(&key) || peers().any(|peer| peer.auto_nat.contains(&key));
            return Decision::new(followed(is_nat, has_failed()), if is_nat { Basis::Own } else { Basis::Probing });
        }
        Evidence::Blocked(endpoint, source) if is_on_node(&program.routes, inputs, endpoint.ip()) => format!(
            "endpoint {endpoint} is on a node, and does not answer the NAT source address {source}; admit that address in the \
             node's firewall, and run a container in the host's network instead of publishing its port"
        ),
        Evidence::Blocked(endpoint, source) => format!("endpoint {endpoint}: {}", blocked(source)),
        Evidence::Silent => {
            "no endpoint answers a TCP SYN, so NAT cannot be verified; if a firewall drops it, set forwarding.mode to NAT".to_owned()
        }
    };
    // Without a ready endpoint nothing has failed, and the first to come is waited for.
    let has_endpoints = keys(inputs, service, pool).next().is_some();
    Decision::because(if has_endpoints { Mode::Failed } else { Mode::Proxy }, reason)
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
    let is_same_family = |endpoint: &SocketAddr| endpoint.is_ipv4() == service.address.is_ipv4();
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
        .firewall_problem(service)
        .or_else(|| inputs.source_problem(service))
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
