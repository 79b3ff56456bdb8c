//! The NAT source addresses and ports from which the proxy connects, so that its connections can be handed over.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use guideway_accounting::handover::Source;
use guideway_accounting::handover::quic::QuicPath;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::pin::PoolNumber;
use siphasher::sip::SipHasher13;

use super::auto::{LONGEST_WAIT, Wait};
use super::source_choice::SourceChoice;
use super::{Handovers, Inputs, Program, Routes, now, random};
use crate::abi::{self, FIRST_PORT, PortSpan, Tuple};
use crate::kernel::Lookups;

/// Ports that are tried in turn, and in all. The others are random, to get past a long run of ports in use.
const PORTS_IN_ORDER: usize = 2;
const PORT_TRIES: usize = 16;

/// For each hash of source and endpoint, the turn of the next port. Taking them in order leaves each the longest time in `TIME_WAIT`.
pub(super) struct Cursors([AtomicU32; 1024]);

/// A snapshot of the engine's inputs.
pub(crate) struct ProxySources {
    /// The routes that are handed over, with their listener's address.
    pub(crate) routes: BTreeMap<(SocketKey, PoolNumber), IpAddr>,
    /// The routes whose connections wait for the decision of mode Auto.
    undecided: BTreeMap<(SocketKey, PoolNumber), Arc<Wait>>,
    /// The routes that have no source address on this node, with the time until which one is expected.
    awaiting_source: BTreeMap<(SocketKey, PoolNumber), i64>,
    sources: BTreeMap<IpAddr, Sources>,
    choice: Arc<SourceChoice>,
    pub(crate) floating: BTreeSet<IpAddr>,
    pub(crate) lookups: Arc<Lookups>,
    index_key: [u64; 10],
    cursors: Arc<Cursors>,
}

/// The sources of one listener address.
struct Sources {
    /// The address itself, if this node holds it; `None` with a source pool.
    own: Option<Vec<IpAddr>>,
    is_any_held: bool,
    ports: PortSpan,
    /// The nodes that hold one of them too. A server there would send its replies to its own host.
    holders: BTreeSet<IpAddr>,
}

impl Default for Cursors {
    fn default() -> Cursors {
        let first = random();
        Cursors(std::array::from_fn(|_| AtomicU32::new(first)))
    }
}

impl Handovers {
    pub(super) fn proxy_sources(&self, program: &Program, inputs: &Inputs) -> Option<ProxySources> {
        let (mut routes, mut sources, mut awaiting_source) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for (service, pool) in inputs.handed_over() {
            let (route, address) = ((service.names.socket, pool.number), service.address);
            routes.insert(route, address);
            let own = (sources.entry(address)).or_insert_with(|| sources_of(&program.routes, inputs, address));
            if !own.is_any_held && !service.preserves_client_address {
                awaiting_source.extend(expects_source_until(inputs, address).map(|until| (route, until)));
            }
        }
        let undecided = inputs.auto.undecided.iter();
        let undecided = undecided.filter_map(|((socket, pool), wait)| Some(((*socket, (*pool)?), Arc::clone(wait))));
        program.has_table().then(|| ProxySources {
            routes,
            undecided: undecided.collect(),
            awaiting_source,
            sources,
            choice: Arc::clone(&program.sources),
            floating: inputs.cluster.addresses.keys().copied().collect(),
            lookups: Arc::clone(&program.kernel.lookups),
            index_key: program.index_key,
            cursors: Arc::clone(&self.cursors),
        })
    }
}

/// Clients reach a floating address a moment before the engine hears that the node holds it. Those of a source pool may follow it.
fn expects_source_until(inputs: &Inputs, listener: IpAddr) -> Option<i64> {
    if inputs.cluster.holds(listener) {
        inputs.moved.get(&listener).map(|moved| moved + LONGEST_WAIT)
    } else {
        Some(i64::MAX)
    }
}

fn sources_of(routes: &Routes, inputs: &Inputs, listener: IpAddr) -> Sources {
    let (mut addresses, ports): (Vec<IpAddr>, _) = match inputs.nat_ports(listener) {
        Some(ports) => (vec![listener], ports),
        None => {
            let (first, count) = (FIRST_PORT, 65_536 - FIRST_PORT);
            (inputs.own_sources().collect(), PortSpan { first, count })
        }
    };
    addresses.retain(|source| source.is_ipv4() == listener.is_ipv4() && inputs.cluster.held.contains(source));
    let peers = inputs.connected().map(|(_, status)| status);
    let peers = peers.filter(|peer| addresses.iter().any(|source| peer.held.contains(source)));
    let own = routes.host.interfaces.values().map(|interface| &interface.addresses);
    Sources {
        holders: peers
            .map(|peer| &peer.addresses)
            .chain(own)
            .flatten()
            .copied()
            .collect(),
        is_any_held: !addresses.is_empty(),
        own: inputs.nat_ports(listener).map(|_| addresses),
        ports,
    }
}

impl ProxySources {
    /// Whether a connection of this age waits, for a source address or for the decision of mode Auto.
    pub(crate) fn is_undecided(&self, route: (SocketKey, PoolNumber), age: Duration) -> bool {
        let is_young = age < Duration::from_nanos(LONGEST_WAIT.unsigned_abs());
        self.undecided.get(&route).is_some_and(|wait| wait.join(now()))
            || (is_young && self.awaiting_source.get(&route).is_some_and(|until| now() < *until))
    }

    pub(crate) fn choose(&self, route: (SocketKey, PoolNumber), client: IpAddr, endpoint: SocketAddr) -> Source {
        let listener = self.routes.get(&route);
        let Some((listener, sources)) = listener.and_then(|listener| self.sources.get_key_value(listener)) else {
            return Source::NotWanted;
        };
        let addresses = sources.own.as_deref().unwrap_or_else(|| self.choice.of(endpoint.ip()));
        // All of a client's connections have one source address, as with the program's own flows.
        let index = hash(client).checked_rem(addresses.len());
        let address = index.map(|index| addresses[index]);
        let is_usable = |_: &IpAddr| {
            let endpoint = endpoint.ip();
            listener.is_ipv4() == endpoint.is_ipv4() && !endpoint.is_loopback() && !sources.holders.contains(&endpoint)
        };
        let source = address
            .filter(is_usable)
            .and_then(|address| self.free_port(route.0.protocol, address, sources.ports, endpoint));
        source.map_or(Source::Unavailable, Source::Address)
    }

    pub(crate) fn of_quic_flow(&self, path: &QuicPath) -> Option<SocketAddr> {
        super::flow_table::quic::source(&self.lookups, &self.index_key, path)
    }

    fn free_port(
        &self,
        protocol: Protocol,
        address: IpAddr,
        ports: PortSpan,
        endpoint: SocketAddr,
    ) -> Option<SocketAddr> {
        let cursor = &self.cursors.0[hash((address, endpoint)) % self.cursors.0.len()];
        (0..PORT_TRIES).find_map(|attempt| {
            let turn = match attempt < PORTS_IN_ORDER {
                true => cursor.fetch_add(1, Ordering::Relaxed),
                false => random(),
            };
            let source = SocketAddr::new(
                address,
                u16::try_from(ports.first + turn.checked_rem(ports.count)?).ok()?,
            );
            let reply = Tuple {
                protocol: abi::protocol_number(protocol),
                ..Tuple::tcp(endpoint, source)
            };
            (!self.lookups.has_flow(&self.index_key, &reply)).then_some(source)
        })
    }
}

fn hash(value: impl Hash) -> usize {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    (hasher.finish() >> 32) as usize
}
