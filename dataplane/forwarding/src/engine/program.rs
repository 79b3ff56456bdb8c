//! Writes the program's maps from the inputs. Only what has changed costs a system call.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use aya::maps::MapError;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::pin::{PinKey, Pins, PoolNumber};
use guideway_plan::plan::{
    self, AffinityKind, Algorithm, ClusterGuard, Entry, ListenerName, Pool, Refusal, SourceFilter,
};
use guideway_plan::resource::{ForwardingMode, PortRange};

use super::floods::reserved_ports;
use super::namespace_shares::reserve_intervals;
use super::services::{Service, scope};
use super::{Inputs, Routes, Running, now, number};
use crate::abi::{
    self, FIRST_PORT, Floating, Key, MAX_SOURCES, PROXIED_KEY, PortSpan, Tuple, address_flag, config_flag,
    listener_flag, mode,
};
use crate::cluster_limits::{ClusterShare, counts_replicas, listener_kinds};
use crate::host::Path;
use crate::lifetime::{SECOND, nanoseconds};
use crate::tables::{self, Reach};

/// How long the program may allocate ports without hearing from this process; as long as an address's lease.
const LEASE: i64 = 2 * SECOND;

/// Each try costs the client a SYN retransmission, and clients give up after about six.
const MAX_TRIES: u8 = 5;

/// The programmed state that the map mirrors do not hold.
#[derive(Default)]
pub(super) struct Programmed {
    /// Each with its index in the array of tables. By pool and whether the family is IPv4.
    pools: BTreeMap<(PoolNumber, bool), (u32, Arc<Pool>, Reach)>,
    /// By listener.
    acls: BTreeMap<SocketKey, (u32, Arc<SourceFilter>)>,
    free_tables: Vec<u32>,
    last_table: u32,
    pub(super) listener_ids: BTreeMap<Arc<ListenerName>, u32>,
    last_listener_id: u32,
    /// The pools whose pins are written, with their scopes, and those pins.
    pinned: BTreeMap<PoolNumber, u32>,
    pins: Arc<Pins>,
    /// Addresses that have had a forwarded listener, and so may have flows.
    forwarded: BTreeSet<IpAddr>,
    pub(super) peers: u32,
    has_cluster_limits: bool,
    pub(super) has_failed: bool,
}

impl Programmed {
    fn allocate_table(&mut self) -> u32 {
        self.free_tables.pop().unwrap_or_else(|| {
            self.last_table += 1;
            self.last_table
        })
    }
}

/// Why the kernel cannot forward a listener's packets to an endpoint of its address family.
pub(super) fn path_problem(routes: &mut Routes, service: &Service, endpoint: SocketAddr) -> Option<&'static str> {
    match routes.endpoint_path(endpoint.ip()) {
        None if endpoint.ip().is_loopback() => {
            Some("a loopback address is another host on each node; use the node's own address on the network")
        }
        None if routes.host.has_vrf => Some("the node has no route to it through an Ethernet interface outside a VRF"),
        None => Some("the node has no route to it through an Ethernet interface"),
        Some(path) if service.preserves_client_address && path.is_local() => {
            Some("it is on a node itself, where preserveClientAddress does not work; use the PROXY protocol")
        }
        Some(path) if service.mode == ForwardingMode::DirectReturn && path.is_local() => {
            Some("it is on a node itself, which DirectReturn cannot forward to; use NAT")
        }
        Some(path) if service.mode == ForwardingMode::DirectReturn && !path.is_on_link => {
            Some("it is behind a router, and DirectReturn needs it on the node's segment")
        }
        Some(_) => None,
    }
}

/// The endpoints of a listener's address family, with their places in the pool.
pub(super) fn endpoints<'a>(service: &'a Service, pool: &'a Pool) -> impl Iterator<Item = (u16, SocketAddr)> + 'a {
    let all = (0..)
        .take(pool.entries.len())
        .filter_map(|entry| Some((entry, pool.address(entry)?)));
    all.filter(|(_, endpoint)| endpoint.is_ipv4() == service.address.is_ipv4())
}

impl Running {
    pub(super) fn program(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let mtus = self.routes.host.interfaces.iter();
        self.kernel
            .mtus
            .replace(mtus.map(|(index, interface)| (*index, interface.mtu)).collect())?;
        self.kernel.routes.replace(&self.routes.host.routes)?;
        self.program_peers(inputs)?;
        self.program_sources(inputs)?;
        self.handovers.is_used |= inputs.forwardable().any(|(service, _)| service.starts_in_proxy);
        self.programmed.has_cluster_limits = inputs.forwarded().any(|(service, pool)| {
            service.settings.guard.cluster != ClusterGuard::default() || has_cluster_scope(pool)
        });
        self.program_return_paths(inputs)?;
        self.renew(inputs)?;
        if self.has_table() {
            self.program_listeners(inputs)?;
        }
        self.program_addresses(inputs)
    }

    /// Writes the settings with a new lease, and the pins that have changed.
    pub(super) fn renew(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let cookie_flags = self.program_cookie_keys(inputs)?;
        let mtus = self.routes.host.interfaces.values().map(|interface| interface.mtu);
        let (home_ports, borrowed_ports) = affinity_ports(inputs);
        let config = abi::Config {
            index_key: self.index_key,
            lease_until: now() + LEASE,
            seed: inputs
                .services
                .as_ref()
                .map(|services| services.seed)
                .unwrap_or_default(),
            record_key: self.record_key,
            own: inputs.cluster.own_address.map(abi::address).unwrap_or_default(),
            node: number(inputs.config.node),
            peers: self.programmed.peers,
            max_half_open: self.max_half_open(),
            min_mtu: mtus.min().unwrap_or(u32::MAX),
            port: inputs.config.port.to_be_bytes(),
            max_tries: inputs.config.max_tries.min(MAX_TRIES),
            flags: u8::from(!self.kernel.routes.is_empty()) * config_flag::HAS_ROUTES
                + u8::from(inputs.shares_sources()) * config_flag::SHARES_SOURCES
                + u8::from(self.handovers.is_used) * config_flag::HAS_HANDOVERS
                + u8::from(!self.return_paths.is_empty()) * config_flag::HAS_RETURN_PATHS
                + u8::from(self.programmed.has_cluster_limits) * config_flag::HAS_CLUSTER_LIMITS
                + u8::from(inputs.spreads_records) * config_flag::SPREADS_RECORDS
                + cookie_flags,
            default_ifindex: self.kernel.routes.default_interfaces(),
            first_turn: (self.session >> 32) as u32,
            home_ports,
            borrowed_ports,
            trace_until: self.traces.until,
            address_filter: self.address_filter(),
        };
        self.kernel.config.set(0, config, 0)?;
        let before = std::mem::replace(&mut self.programmed.pins, Arc::clone(&inputs.pins));
        if !self.programmed.pinned.is_empty() {
            inputs
                .pins
                .differing(&before)
                .for_each(|key| self.write_pin(&inputs.pins, &key));
        }
        Ok(())
    }

    fn address_filter(&self) -> [u8; 256] {
        let mut filter = [0; 256];
        (self.kernel.addresses.keys()).for_each(|[.., last]| filter[usize::from(*last)] = 1);
        filter
    }

    pub(super) fn max_half_open(&self) -> u32 {
        self.kernel.slots.len() / 4
    }

    /// The source addresses from which this node may allocate ports.
    pub(super) fn own_sources(inputs: &Inputs) -> impl Iterator<Item = IpAddr> {
        let (cluster, node) = (&inputs.cluster, inputs.config.node);
        let own = cluster
            .addresses
            .iter()
            .filter(move |(_, address)| address.home == Some(node));
        own.map(|(address, _)| *address)
            .filter(|address| cluster.held.contains(address))
    }

    fn program_sources(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        for (index, is_ipv4) in [(0, true), (1, false)] {
            let mut sources = abi::Sources::default();
            let own = Running::own_sources(inputs).filter(|address| address.is_ipv4() == is_ipv4);
            for (place, address) in own.take(MAX_SOURCES).enumerate() {
                sources.addresses[place] = abi::address(address);
                sources.count += 1;
            }
            self.kernel.sources.set(index, sources, 0)?;
        }
        Ok(())
    }

    fn program_addresses(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let listening: BTreeSet<IpAddr> = inputs.forwardable().map(|(service, _)| service.address).collect();
        let handing_over = inputs.forwardable().filter(|(service, _)| service.starts_in_proxy);
        let handing_over: BTreeSet<IpAddr> = handing_over.map(|(service, _)| service.address).collect();
        let announced = &inputs.cluster.addresses;
        self.programmed
            .forwarded
            .retain(|address| announced.contains_key(address));
        self.programmed.forwarded.extend(listening);
        let all: BTreeSet<IpAddr> = announced.keys().chain(&self.programmed.forwarded).copied().collect();
        let mut wanted = BTreeMap::new();
        for address in all {
            let floating = announced.get(&address);
            let ifindex = self
                .routes
                .client_interface(address, floating.and_then(|floating| floating.interface.as_deref()));
            let home = floating.and_then(|floating| floating.home);
            let is_forwarded = self.programmed.forwarded.contains(&address);
            let nat_ports = is_forwarded.then(|| inputs.nat_ports(address)).flatten();
            let flags = [
                (is_forwarded, address_flag::FORWARDED),
                (home.is_some(), address_flag::SOURCE),
                (handing_over.contains(&address), address_flag::HANDS_OVER),
                (inputs.cluster.held.contains(&address), address_flag::HELD),
                (home == Some(inputs.config.node), address_flag::HOME),
                (
                    (home.is_some() || nat_ports.is_some()) && inputs.is_sole_holder(address),
                    address_flag::EXCLUSIVE,
                ),
                (
                    inputs.local.contains(&address) && !inputs.cluster.held.contains(&address),
                    address_flag::LOCAL,
                ),
            ];
            let (candidates, second_chance) = self.second_chance(inputs, address, ifindex);
            let value = Floating {
                flags: flags
                    .into_iter()
                    .filter(|(is_set, _)| *is_set)
                    .map(|(_, flag)| flag)
                    .sum(),
                ifindex: ifindex.unwrap_or(0),
                candidates,
                second_chance,
                nat_ports: nat_ports.unwrap_or_default(),
            };
            wanted.insert(abi::address(address), value);
        }
        let filter = self.address_filter();
        self.kernel.addresses.replace(wanted)?;
        if filter != self.address_filter() {
            self.renew(inputs)?;
        }
        Ok(())
    }

    /// Writes the next hop of every address that the cache of routes has.
    pub(super) fn program_hops(&mut self) -> Result<(), MapError> {
        self.program_local_endpoints()?;
        let local = self.routes.local_endpoints();
        let local = local.map(|address| (abi::address(address), Path::local(address).hop));
        let paths = self.routes.paths.iter();
        let hops = paths.filter_map(|(address, path)| Some((abi::address(*address), path.as_ref()?.hop)));
        self.kernel.hops.replace(hops.chain(local).collect())
    }

    fn program_listeners(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let reaches: Vec<Reach> = (inputs.forwarded())
            .map(|(service, pool)| self.reach(inputs, service, pool))
            .collect();
        self.program_hops()?;
        let (mut wanted, mut used, mut ids) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        let reserved_ports = reserved_ports(inputs);
        let reserve_intervals = reserve_intervals(inputs.forwarded().filter_map(|(service, _)| {
            let guard = &service.settings.guard;
            let (namespace, _) = service.names.route.split_once('/')?;
            guard
                .rate
                .or(guard.rate_per_client)
                .map(|_| (namespace, service.names.socket))
        }));
        for ((service, pool), reach) in inputs.forwarded().zip(reaches) {
            let listener = abi::Listener {
                id: self.listener_id(&service.names.listener),
                table: self.program_table(service, pool, reach)?,
                acl: self.program_acl(service)?,
                reserved_ports: reserved_ports.get(&service.names.socket).copied().unwrap_or_default(),
                reserve_interval_ns: reserve_intervals.get(&service.names.socket).copied().unwrap_or(0),
                ..encode_listener(inputs, service, pool)
            };
            used.extend([listener.table, listener.acl]);
            ids.insert(Arc::clone(&service.names.listener), listener.id);
            if inputs.unbound.contains(&service.names.socket) {
                continue;
            }
            for port in service.ports() {
                let is_unbound = service.ports().len() > PortRange::MAX_PROXIED && port != service.names.socket.port;
                let socket = pool.key_socket(
                    SocketKey {
                        port,
                        ..service.names.socket
                    },
                    service.range,
                );
                let key = Tuple::of_key(0, &pool.flow_key(socket, SocketAddr::new(service.address, 0)));
                let of_port = abi::Listener {
                    key_port: key.destination_port,
                    key_protocol: key.protocol,
                    flags: listener.flags | if is_unbound { listener_flag::UNBOUND } else { 0 },
                    ..listener
                };
                wanted.insert(
                    Key::new(
                        SocketAddr::new(service.address, port),
                        abi::protocol_number(socket.protocol),
                    ),
                    of_port,
                );
            }
        }
        let shared = self.program_shares(inputs, &ids);
        self.programmed.listener_ids = ids;
        self.program_bans(inputs)?;
        shared?;
        self.program_pins(inputs)?;
        self.kernel.listeners.replace(wanted)?;
        self.free_tables(&used)
    }

    pub(super) fn program_bans(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        self.kernel.bans.replace(&inputs.bans, &self.programmed.listener_ids)
    }

    fn reach(&mut self, inputs: &Inputs, service: &Service, pool: &Pool) -> Reach {
        let usable = endpoints(service, pool)
            .filter(|(_, endpoint)| path_problem(&mut self.routes, service, *endpoint).is_none());
        let is_avoided = |endpoint| !inputs.avoided.is_empty() && inputs.avoided.contains(&(pool.id.clone(), endpoint));
        let avoided = endpoints(service, pool).filter(|(_, endpoint)| is_avoided(*endpoint));
        Reach {
            kind: pool.key_kind(service.names.socket.protocol),
            usable: usable.map(|(entry, _)| entry).collect(),
            avoided: avoided.map(|(entry, _)| entry).collect(),
            // Other tables are not built again when peers come and go.
            share: if has_cluster_scope(pool) {
                inputs.cluster_share()
            } else {
                ClusterShare::WHOLE
            },
        }
    }

    fn listener_id(&mut self, name: &Arc<ListenerName>) -> u32 {
        let programmed = &mut self.programmed;
        *programmed.listener_ids.entry(Arc::clone(name)).or_insert_with(|| {
            programmed.last_listener_id = programmed.last_listener_id.wrapping_add(1);
            programmed.last_listener_id
        })
    }

    fn program_table(&mut self, service: &Service, pool: &Arc<Pool>, reach: Reach) -> Result<u32, MapError> {
        let key = (pool.number, service.address.is_ipv4());
        let index = match self.programmed.pools.get(&key) {
            Some((index, known, known_reach)) if known == pool && *known_reach == reach => return Ok(*index),
            Some((index, ..)) => *index,
            None => self.programmed.allocate_table(),
        };
        self.kernel.set_table(index, &tables::of_pool(pool, &reach))?;
        self.programmed.pools.insert(key, (index, Arc::clone(pool), reach));
        Ok(index)
    }

    fn program_acl(&mut self, service: &Service) -> Result<u32, MapError> {
        let Some(filter) = &service.settings.guard.sources else {
            return Ok(0);
        };
        let index = match self.programmed.acls.get(&service.names.socket) {
            Some((index, known)) if known == filter => return Ok(*index),
            Some((index, _)) => *index,
            None => self.programmed.allocate_table(),
        };
        self.kernel
            .set_table(index, &tables::of_acl(filter, service.address.is_ipv4()))?;
        self.programmed
            .acls
            .insert(service.names.socket, (index, Arc::clone(filter)));
        Ok(index)
    }

    fn free_tables(&mut self, used: &BTreeSet<u32>) -> Result<(), MapError> {
        let programmed = &mut self.programmed;
        let indexes = (programmed.pools.values().map(|(index, ..)| *index))
            .chain(programmed.acls.values().map(|(index, _)| *index));
        let unused: Vec<u32> = indexes.filter(|index| !used.contains(index)).collect();
        programmed.pools.retain(|_, (index, ..)| used.contains(index));
        programmed.acls.retain(|_, (index, _)| used.contains(index));
        programmed.free_tables.extend(&unused);
        unused
            .into_iter()
            .try_for_each(|index| self.kernel.set_table(index, &tables::empty()))
    }

    fn program_pins(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let mut pinned = BTreeMap::new();
        for (_, pool) in inputs.forwarded().filter(|(service, pool)| follows_pins(service, pool)) {
            let group = pool.group.iter().flat_map(|group| &group.pools);
            pinned.extend(group.chain([&pool.number]).map(|number| (*number, scope(pool))));
        }
        if pinned != self.programmed.pinned {
            self.programmed.pinned = pinned;
            self.kernel
                .pins
                .replace_where(BTreeMap::new(), |key| key.protocol != PROXIED_KEY)?;
            inputs
                .pins
                .iter()
                .for_each(|(key, _)| self.write_pin(&inputs.pins, &key));
        }
        let proxied = inputs.proxied.iter().filter_map(|(listener, client)| {
            let mut key = Tuple {
                source: abi::address(client.ip()),
                source_port: client.port().to_be_bytes(),
                protocol: PROXIED_KEY,
                ..Tuple::default()
            };
            key.destination[..4].copy_from_slice(&self.programmed.listener_ids.get(listener)?.to_ne_bytes());
            Some((key, Key::default()))
        });
        let proxied = proxied.take(self.kernel.slots.len() as usize / 2).collect();
        self.kernel
            .pins
            .replace_where(proxied, |key| key.protocol == PROXIED_KEY)
    }

    /// A pin that does not fit is left out, and its key goes by the table.
    fn write_pin(&mut self, pins: &Pins, key: &PinKey) {
        let Some(scope) = self.programmed.pinned.get(&key.pool) else {
            return;
        };
        let endpoint = pins.get(key).map(|endpoint| Key::new(endpoint, 0));
        if let Err(error) = self.kernel.pins.set(Tuple::of_key(*scope, &key.flow), endpoint) {
            tracing::debug!(%error, "failed to write a pin");
        }
    }
}

impl Inputs {
    /// The peers that held an address when they last answered.
    pub(super) fn holders(&self, address: IpAddr) -> impl Iterator<Item = u32> {
        let peers = self.peers.iter();
        let holders = peers.filter(move |(_, peer)| peer.status.held.contains(&address));
        holders.map(|(node, _)| number(*node))
    }
}

/// A client with affinity keeps its source address on every node, so the nodes divide the ports: the home has the lower half, and each
/// member a share of the upper. Returns this node's ports on its own addresses, and on the others.
fn affinity_ports(inputs: &Inputs) -> (PortSpan, PortSpan) {
    let span = |first, count| PortSpan { first, count };
    let (all, peers) = (65_536 - FIRST_PORT, &inputs.cluster.peers);
    if peers.is_empty() {
        return (span(FIRST_PORT, all), span(FIRST_PORT, all));
    }
    let (rank, members) = inputs.rank();
    let (half, share) = (all / 2, all / 2 / members);
    (span(FIRST_PORT, half), span(FIRST_PORT + half + rank * share, share))
}

/// Whether any endpoint counts other nodes' flows.
fn has_cluster_scope(pool: &Pool) -> bool {
    let mut entries = pool.entries.iter();
    entries.any(|entry| matches!(entry, Entry::Endpoint { upstream, .. } if counts_replicas(pool, &upstream.settings)))
}

fn follows_pins(service: &Service, pool: &Pool) -> bool {
    pool.key_kind(service.names.socket.protocol).is_pinned()
}

/// Without what differs between its ports, and without its ID and tables.
fn encode_listener(inputs: &Inputs, service: &Service, pool: &Pool) -> abi::Listener {
    let (settings, config) = (&service.settings, &inputs.config);
    let guard = inputs.cluster_share().of_guard(&settings.guard);
    let (cluster_limits, cluster_rates) = listener_kinds(&guard, service.names.socket.protocol);
    let prefix = |v4: u8, v6: u8| if service.address.is_ipv4() { 96 + v4.min(32) } else { v6 };
    let connect_timeout = pool
        .ready()
        .filter_map(|entry| service.backend_settings(entry)?.connect_timeout)
        .max();
    // A limit that the table cannot reach needs no counting.
    let binding = |limit: u32| Some(limit).filter(|limit| *limit < config.max_flows);
    let limits = match service.names.socket.protocol {
        Protocol::Tcp => [
            guard.connections,
            guard.connections_per_route,
            guard.connections_per_client,
        ],
        Protocol::Udp => [
            binding(settings.max_flows.unwrap_or(config.udp_max_flows)),
            None,
            binding(settings.max_flows_per_client.unwrap_or(config.udp_max_flows_per_client)),
        ],
    };
    let flags = [
        (service.range.is_some(), listener_flag::SAME_PORT),
        (guard.refusal == Refusal::Drop, listener_flag::DROP_REFUSED),
        (follows_pins(service, pool), listener_flag::HAS_PINS),
        (!inputs.proxied.is_empty(), listener_flag::HAS_PROXIED),
        (pool.group.is_some(), listener_flag::ANY_PORT),
        (service.preserves_client_address, listener_flag::PRESERVES_CLIENT),
    ];
    abi::Listener {
        rate: encode_rate(guard.rate),
        client_rate: encode_rate(guard.rate_per_client),
        route: pool.number.0,
        scope: scope(pool),
        limits: limits.map(|limit| limit.unwrap_or(0)),
        cluster_limits,
        cluster_rates,
        affinity_seconds: service.affinity_seconds(),
        connect_ms: connect_timeout.map_or(0, |timeout| u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)),
        mode: if service.mode == ForwardingMode::Nat {
            mode::NAT
        } else {
            mode::DIRECT_RETURN
        },
        flags: flags
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, flag)| flag)
            .sum(),
        algorithm: match pool.balancing.algorithm {
            Algorithm::Maglev => 0,
            Algorithm::RoundRobin => 1,
            Algorithm::LeastConnections => 2,
        },
        client_prefix: prefix(guard.client.v4, guard.client.v6),
        affinity_prefix: match pool.affinity.kind {
            AffinityKind::ClientIp {
                v4_prefix, v6_prefix, ..
            } => prefix(v4_prefix, v6_prefix),
            AffinityKind::FiveTuple => 128,
        },
        ..abi::Listener::default()
    }
}

fn encode_rate(rate: Option<plan::Rate>) -> abi::Rate {
    let Some(rate) = rate else { return abi::Rate::default() };
    let interval_ns = (nanoseconds(rate.period).unsigned_abs() / rate.amount.max(1)).max(1);
    abi::Rate {
        interval_ns,
        burst_ns: interval_ns.saturating_mul(rate.burst).min(u64::MAX / 4),
    }
}
