//! `preserveClientAddress`: programs the return path from the endpoints, and probes it. `bpf/transparent.h` has the packet path.
//!
//! A probe is a TCP SYN from an address that no network routes, so only the endpoint's routing rule can bring the answer to a node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use aya::maps::MapError;
use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::fair;
use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{Listener, Pool, Route};
use guideway_plan::values::PortRange;

use super::findings::finding;
use super::{Engine, Inputs, PeerProbes, Program, Routes, now, number};
use crate::abi::transparent::{
    ENDPOINT_HOST, FIRST_PROBE_PORT, FOR_HOST, FOR_PORT, FOR_PORTS, OWN_HOST, PEER_HOST, PROBE_HOST, PROBE_PORTS,
};
use crate::abi::{self, Floating, Key, MAX_PEERS, PortSpan};
use crate::host::{Selector, TransparentDelivery};
use crate::lifetime::SECOND;

/// The IPv4 dummy address (RFC 7600), and an address of the IPv6 discard prefix (RFC 6666).
const PROBE_SOURCES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8)),
    IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1)),
];
/// Endpoints with a return path; with the entries of their hosts they fill less than the map. Further ones are reported.
const MAX_ENDPOINTS: usize = 16_384;
/// Endpoints that the plan no longer has, but that may have proxied sessions, or still their rule. The oldest is forgotten.
const MAX_RETIRED: usize = 1024;
/// Probes sent in one round; the others wait for the next.
const AT_ONCE: usize = 256;
const UNANSWERED_INTERVAL: i64 = SECOND;
const ANSWERED_INTERVAL: i64 = 10 * SECOND;
/// Probes in a row without an answer, the one under way included, after which an endpoint is named. It outlasts a failover.
const MISSES: u8 = 6;

/// A listener's route whose endpoints see the clients' addresses.
pub(super) struct TransparentRoute {
    namespace: String,
    subject: Subject,
    socket: SocketKey,
    address: IpAddr,
    range: Option<PortRange>,
    pool: Arc<Pool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Endpoint {
    /// With the first port of a range.
    address: SocketAddr,
    last_port: u16,
    is_udp: bool,
}

#[derive(Default)]
pub(super) struct ReturnPaths {
    current: BTreeSet<Endpoint>,
    retired: VecDeque<Endpoint>,
    probes: BTreeMap<SocketAddr, Probe>,
    next_round: i64,
    pub(super) delivery: TransparentDelivery,
}

#[derive(Default)]
struct Probe {
    due: i64,
    misses: u8,
    has_answered: bool,
}

impl TransparentRoute {
    /// # Errors
    /// Why the listener cannot preserve addresses, with the remedy.
    pub(super) fn new(listener: &Listener, subject: Subject, route: &Route) -> Result<TransparentRoute, String> {
        match listener.socket.address {
            BindAddress::Exactly(address) if !address.is_loopback() && !address.is_unspecified() => {
                Ok(TransparentRoute {
                    namespace: route.namespace.clone(),
                    subject,
                    socket: listener.socket,
                    address,
                    range: listener.port_range(),
                    pool: Arc::clone(&route.pool),
                })
            }
            _ => Err(
                "preserveClientAddress needs a Gateway with an address from an IPAddressPool; give it one".to_owned(),
            ),
        }
    }

    /// Those of the listener's address family, with their places in the pool.
    fn endpoints(&self) -> impl Iterator<Item = (u16, Endpoint)> {
        let entries = (0..).take(self.pool.entries.len());
        entries.filter_map(|entry| {
            let address = self.pool.address(entry)?;
            let ports = (self.range).map_or(address.port()..=address.port(), PortRange::ports);
            let endpoint = Endpoint {
                address: SocketAddr::new(address.ip(), *ports.start()),
                last_port: *ports.end(),
                is_udp: self.socket.protocol == Protocol::Udp,
            };
            let is_preserving = self.pool.preserves_client_address(entry);
            (is_preserving && address.is_ipv4() == self.address.is_ipv4()).then_some((entry, endpoint))
        })
    }

    fn healthy_endpoints<'a>(&'a self, inputs: &'a Inputs) -> impl Iterator<Item = Endpoint> + 'a {
        let is_avoided = |entry| {
            let address = self.pool.address(entry);
            address.is_some_and(|address| inputs.avoided.contains(&(self.pool.id.clone(), address)))
        };
        let healthy = (self.endpoints()).filter(move |(entry, _)| self.pool.is_ready(*entry) && !is_avoided(*entry));
        healthy.map(|(_, endpoint)| endpoint)
    }

    /// A ready endpoint, if all are of the other address family and so get no sessions.
    fn foreign_endpoint(&self) -> Option<SocketAddr> {
        let is_foreign = |entry: u16| {
            let address = self.pool.address(entry);
            self.pool.preserves_client_address(entry)
                && address.is_some_and(|address| address.is_ipv4() != self.address.is_ipv4())
        };
        let first = self.pool.ready().next()?;
        self.pool.ready().all(is_foreign).then(|| self.pool.address(first))?
    }
}

impl Inputs {
    pub(super) fn transparent_routes(&self) -> impl Iterator<Item = &TransparentRoute> {
        self.services.iter().flat_map(|services| &services.transparent)
    }
}

impl ReturnPaths {
    pub(super) fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.endpoints().map(|endpoint| endpoint.address.ip())
    }

    /// The endpoints that have answered, and no longer do.
    pub(super) fn lost(&self) -> impl Iterator<Item = SocketAddr> {
        let lost = self
            .probes
            .iter()
            .filter(|(_, probe)| probe.has_answered && probe.misses >= MISSES);
        lost.map(|(endpoint, _)| *endpoint)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty() && self.retired.is_empty()
    }

    fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.current.iter().chain(&self.retired)
    }

    fn set_endpoints(&mut self, current: BTreeSet<Endpoint>) {
        self.retired.retain(|endpoint| !current.contains(endpoint));
        self.retired.extend(self.current.difference(&current));
        self.retired.drain(..self.retired.len().saturating_sub(MAX_RETIRED));
        self.current = current;
    }

    pub(super) fn program_return_paths(
        &mut self,
        program: &mut Program,
        peer_probes: &PeerProbes,
        inputs: &Inputs,
    ) -> Result<(), MapError> {
        let all = inputs.transparent_routes().flat_map(|route| {
            let endpoints = route.endpoints();
            endpoints.map(|(_, endpoint)| (route.namespace.as_str(), endpoint))
        });
        self.set_endpoints(bounded(all.collect()));
        let (mut wanted, mut rings) = (BTreeMap::<Key, Floating>::new(), BTreeMap::new());
        for endpoint in Vec::from_iter(self.endpoints().copied()) {
            let (host, first) = (endpoint.address.ip(), endpoint.address.port());
            let interface = program.routes.path(host).map(|path| path.hop.ifindex);
            let (candidates, next) = *(rings.entry((host.is_ipv4(), interface))).or_insert_with(|| {
                peer_probes.ring(&mut program.routes, inputs, host.is_ipv4(), interface, |_, _| true)
            });
            let key = match first == endpoint.last_port {
                true => Key::new(endpoint.address, FOR_PORT),
                false => Key::new(SocketAddr::new(host, 0), FOR_PORTS),
            };
            let path = wanted.entry(key).or_default();
            path.candidates = candidates.min(u32::try_from(MAX_PEERS).unwrap_or(0));
            path.second_chance = next;
            path.nat_ports = hull(path.nat_ports, first.into(), endpoint.last_port.into());
        }
        if !wanted.is_empty() {
            let own = program.routes.host.interfaces.values().flat_map(|own| &own.addresses);
            let hosts = (self.hosts().map(|host| (host, ENDPOINT_HOST)))
                .chain(own.chain(&inputs.cluster.held).map(|host| (*host, OWN_HOST)))
                .chain(inputs.peer_addresses().into_iter().map(|host| (host, PEER_HOST)))
                .chain(PROBE_SOURCES.map(|host| (host, PROBE_HOST)));
            for (host, flag) in hosts {
                let key = Key::new(SocketAddr::new(host, 0), FOR_HOST);
                wanted.entry(key).or_default().flags |= flag;
            }
        }
        program.kernel.return_paths.replace(wanted)
    }

    /// Installs the routing rules for the proxy's transparent sockets.
    pub(super) fn deliver_transparently(&mut self, routes: &mut Routes) {
        let mut selectors = BTreeSet::new();
        for endpoint in self.endpoints() {
            let path = routes.path(endpoint.address.ip());
            let Some(interface) = path.and_then(|path| routes.host.interfaces.get(&path.hop.ifindex)) else {
                continue;
            };
            let udp_ports = endpoint.is_udp.then_some((endpoint.address.port(), endpoint.last_port));
            selectors.extend([None, udp_ports].map(|udp_ports| Selector {
                is_ipv4: endpoint.address.is_ipv4(),
                interface: interface.name.clone(),
                udp_ports,
            }));
        }
        self.delivery.set(&routes.netlink, selectors);
    }

    pub(super) fn probe_return_paths(&mut self, program: &mut Program, inputs: &Inputs) {
        let now = now();
        if now < self.next_round {
            return;
        }
        self.next_round = now + UNANSWERED_INTERVAL;
        let healthy = (inputs.transparent_routes()).flat_map(|route| route.healthy_endpoints(inputs));
        let wanted: BTreeSet<SocketAddr> = healthy.map(|endpoint| endpoint.address).collect();
        let probes = &mut self.probes;
        probes.retain(|endpoint, _| wanted.contains(endpoint));
        let mut due = Vec::from_iter(
            (wanted.into_iter())
                .map(|endpoint| (probes.entry(endpoint).or_default().due, endpoint))
                .filter(|(due, _)| *due <= now),
        );
        due.sort_unstable();
        for (_, endpoint) in due.into_iter().take(AT_ONCE) {
            let probe = self.probes.entry(endpoint).or_default();
            (probe.due, probe.misses) = (now + UNANSWERED_INTERVAL, probe.misses.saturating_add(1));
            program.send_syn(inputs, Some(probe_source(inputs, endpoint)), endpoint);
        }
    }

    pub(super) fn return_path_answered(&mut self, program: &Program, inputs: &Inputs, answer: &abi::Event) {
        let (endpoint, to) = (answer.tuple.source(), answer.tuple.destination());
        if to == probe_source(inputs, endpoint)
            && answer.ack.wrapping_sub(1) == program.probe_sequence(to, endpoint)
            && let Some(probe) = self.probes.get_mut(&endpoint)
        {
            (probe.due, probe.misses, probe.has_answered) = (now() + ANSWERED_INTERVAL, 0, true);
        }
    }

    fn return_path_finding(&self, routes: &mut Routes, endpoint: Endpoint) -> Option<Finding> {
        let (address, paths) = (endpoint.address, &self);
        let interfaces = routes.host.interfaces.values();
        let is_own = interfaces
            .flat_map(|own| &own.addresses)
            .any(|own| *own == address.ip());
        let detail = if is_own || routes.path(address.ip()).is_none() {
            "preserveClientAddress needs it on another host, reached through an Ethernet interface".to_owned()
        } else if !paths.current.contains(&endpoint) {
            format!("more than {MAX_ENDPOINTS} endpoints have preserveClientAddress")
        } else {
            let is_silent = paths.probes.get(&address)?.misses >= MISSES;
            let source = PROBE_SOURCES[usize::from(address.is_ipv6())];
            let detail = format!("no node gets its answer to a TCP SYN from {source}");
            return is_silent.then(|| finding(Cause::ReturnPathNotConfigured, Some(address), Some(detail)));
        };
        Some(finding(Cause::EndpointNotForwardable, Some(address), Some(detail)))
    }
}

impl Engine {
    pub(super) fn transparent_findings(&mut self) -> Vec<(Subject, Finding)> {
        let mut found = Vec::new();
        for route in self.inputs.transparent_routes() {
            let mut add = |finding| found.push((route.subject.clone(), finding));
            if let Some(endpoint) = route.foreign_endpoint() {
                let detail = format!(
                    "preserveClientAddress needs endpoints of the address family of the listener on {}",
                    route.address
                );
                add(finding(Cause::EndpointNotForwardable, Some(endpoint), Some(detail)));
            }
            let error = match &self.running {
                Some(running) => running.return_paths.delivery.error.as_ref(),
                None => self.error.as_ref(),
            };
            if let Some(error) = error {
                let detail = format!("for preserveClientAddress: {error}");
                add(finding(Cause::ForwardingNotSupported, None, Some(detail)));
            }
            if let Some(running) = &mut self.running {
                let mut endpoints = route.healthy_endpoints(&self.inputs);
                if let Some(finding) = endpoints.find_map(|endpoint| {
                    running
                        .return_paths
                        .return_path_finding(&mut running.program.routes, endpoint)
                }) {
                    add(finding);
                }
            }
        }
        found
    }
}

/// At most [`MAX_ENDPOINTS`], taken from the namespaces in turn.
fn bounded(all: BTreeSet<(&str, Endpoint)>) -> BTreeSet<Endpoint> {
    let mut chosen = BTreeSet::new();
    for (_, endpoint) in fair::interleave(all, |(namespace, _)| *namespace) {
        if chosen.len() == MAX_ENDPOINTS {
            break;
        }
        chosen.insert(endpoint);
    }
    chosen
}

fn probe_source(inputs: &Inputs, endpoint: SocketAddr) -> SocketAddr {
    let port = FIRST_PROBE_PORT + number(inputs.config.node) % PROBE_PORTS;
    SocketAddr::new(
        PROBE_SOURCES[usize::from(endpoint.is_ipv6())],
        u16::try_from(port).unwrap_or(0),
    )
}

/// The smallest span that includes another, which may be empty, and the ports `first..=last`.
fn hull(span: PortSpan, first: u32, last: u32) -> PortSpan {
    let (first, end) = match span.count {
        0 => (first, last + 1),
        _ => (first.min(span.first), (last + 1).max(span.first + span.count)),
    };
    PortSpan {
        first,
        count: end - first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_namespace_leaves_a_return_path_for_another() {
        let endpoint = |port| Endpoint {
            address: SocketAddr::from(([192, 0, 2, 1], port)),
            last_port: port,
            is_udp: false,
        };
        let greedy = (1..20_000).map(|port| ("greedy", endpoint(port)));
        let chosen = bounded(greedy.chain([("other", endpoint(20_000))]).collect());
        assert_eq!(chosen.len(), MAX_ENDPOINTS);
        assert!(chosen.contains(&endpoint(20_000)));
    }
}
