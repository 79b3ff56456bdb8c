//! Writes the forwarded listeners, with their pins. Only what has changed costs a system call.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use aya::maps::MapError;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::pin::{PinKey, Pins, PoolNumber};
use guideway_plan::plan::{self, AffinityKind, Algorithm, Entry, ListenerName, Pool, Refusal};
use guideway_plan::values::{ForwardingMode, PortRange};

use super::floods::reserved_ports;
use super::namespace_shares::reserve_intervals;
use super::services::{Service, scope};
use super::table_store::{Avoided, TableStore};
use super::{Floods, Inputs, Program, Routes, affinity};
use crate::abi::{self, EJECTED_KEY, Key, PROXIED_KEY, Tuple, listener_flag, mode};
use crate::cluster_limits::{ClusterShare, counts_replicas, listener_kinds};
use crate::lifetime::nanoseconds;
use crate::tables::LocalView;

/// The listeners' user-space state, beside the copies of their BPF maps.
#[derive(Default)]
pub(super) struct Listeners {
    last_listener_id: u32,
    /// The pools whose pins are written, with their scopes, and those pins.
    pinned: BTreeMap<PoolNumber, u32>,
    pins: Arc<Pins>,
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

impl Listeners {
    pub(super) fn program_listeners(
        &mut self,
        program: &mut Program,
        (tables, floods): (&TableStore, &mut Floods),
        inputs: &Inputs,
    ) -> Result<(), MapError> {
        program.program_hops()?;
        let (mut wanted, mut ids) = (BTreeMap::new(), BTreeMap::new());
        let reserved_ports = reserved_ports(inputs);
        let reserve_intervals = reserve_intervals(inputs.forwarded().filter_map(|(service, _)| {
            let guard = &service.settings.guard;
            let (namespace, _) = service.names.route.split_once('/')?;
            guard
                .rate
                .or(guard.rate_per_client)
                .map(|_| (namespace, service.names.socket))
        }));
        for (service, pool) in inputs.forwarded() {
            let listener = abi::Listener {
                id: self.listener_id(program, &service.names.listener),
                table: tables.table(service, pool),
                acl: tables.acl(inputs, service),
                reserved_ports: reserved_ports.get(&service.names.socket).copied().unwrap_or_default(),
                reserve_interval_ns: reserve_intervals.get(&service.names.socket).copied().unwrap_or(0),
                ..encode_listener(inputs, service, pool)
            };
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
        wanted.extend(inputs.undecided_keys().map(|key| (key, abi::Listener::default())));
        let shared = floods.program_shares(program, inputs, &ids);
        program.listener_ids = ids;
        program.program_bans(inputs)?;
        shared?;
        self.program_pins(program, inputs)?;
        program.kernel.listeners.replace(wanted)
    }

    fn listener_id(&mut self, program: &mut Program, name: &Arc<ListenerName>) -> u32 {
        *program.listener_ids.entry(Arc::clone(name)).or_insert_with(|| {
            self.last_listener_id = self.last_listener_id.wrapping_add(1);
            self.last_listener_id
        })
    }

    fn program_pins(&mut self, program: &mut Program, inputs: &Inputs) -> Result<(), MapError> {
        let mut pinned = BTreeMap::new();
        for (_, pool) in inputs.forwarded().filter(|(service, pool)| follows_pins(service, pool)) {
            let group = pool.group.iter().flat_map(|group| &group.pools);
            pinned.extend(group.chain([&pool.number]).map(|number| (*number, scope(pool))));
        }
        if pinned != self.pinned {
            self.pinned = pinned;
            program.kernel.pins.replace_where(BTreeMap::new(), |key| {
                ![PROXIED_KEY, EJECTED_KEY].contains(&key.protocol)
            })?;
            inputs
                .pins
                .iter()
                .for_each(|(key, _)| self.write_pin(program, inputs, &key));
        }
        let ejected = client_ejections(inputs);
        (program.kernel.pins).replace_where(ejected, |key| key.protocol == EJECTED_KEY)?;
        let proxied = inputs.proxied.iter().filter_map(|(listener, client)| {
            let mut key = Tuple {
                source: abi::address(client.ip()),
                source_port: client.port().to_be_bytes(),
                protocol: PROXIED_KEY,
                ..Tuple::default()
            };
            key.destination[..4].copy_from_slice(&program.listener_ids.get(listener)?.to_ne_bytes());
            Some((key, Key::default()))
        });
        let proxied = proxied.take(program.kernel.slots.len() as usize / 2).collect();
        program
            .kernel
            .pins
            .replace_where(proxied, |key| key.protocol == PROXIED_KEY)
    }

    /// Writes the pins that have changed, and has the next sweep visit their affinity entries.
    pub(super) fn update_pins(&mut self, program: &mut Program, inputs: &Inputs) {
        let before = std::mem::replace(&mut self.pins, Arc::clone(&inputs.pins));
        for key in inputs.pins.differing(&before) {
            self.write_pin(program, inputs, &key);
            affinity::mark_entry(program, inputs, &key);
        }
    }

    /// A pin that does not fit is left out, and its key goes by its affinity entry or the table.
    fn write_pin(&self, program: &mut Program, inputs: &Inputs, key: &PinKey) {
        let Some(scope) = self.pinned.get(&key.pool) else {
            return;
        };
        // The pools of an affinity group share the program's key.
        let mut pools = [key.pool].into_iter().chain(affinity::pools_of(inputs, *scope));
        let endpoint = pools.find_map(|pool| inputs.pins.get(&PinKey { pool, ..*key }));
        let endpoint = endpoint.map(|endpoint| Key::new(endpoint, 0));
        if let Err(error) = program.kernel.pins.set(Tuple::of_key(*scope, &key.flow), endpoint) {
            tracing::debug!(%error, "failed to write a pin");
        }
    }
}

pub(super) fn reach(
    routes: &mut Routes,
    inputs: &Inputs,
    avoided: &Avoided,
    service: &Service,
    pool: &Pool,
) -> LocalView {
    let (usable, unreachable): (Vec<_>, Vec<_>) =
        endpoints(service, pool).partition(|(_, endpoint)| path_problem(routes, service, *endpoint).is_none());
    let unreachable = unreachable.into_iter().filter(|_| service.affinity_seconds() > 0);
    let is_avoided = |endpoint| !avoided.is_empty() && avoided.contains(&(pool.id.clone(), endpoint));
    let avoided = endpoints(service, pool).filter(|(_, endpoint)| is_avoided(*endpoint));
    LocalView {
        kind: pool.key_kind(service.names.socket.protocol),
        usable: usable.into_iter().map(|(entry, _)| entry).collect(),
        unreachable: unreachable.map(|(entry, _)| entry).collect(),
        avoided: avoided.map(|(entry, _)| entry).collect(),
        // Other tables are not built again when peers come and go.
        share: if has_cluster_scope(pool) {
            inputs.cluster_share()
        } else {
            ClusterShare::WHOLE
        },
    }
}

/// Whether any endpoint counts other nodes' flows.
pub(super) fn has_cluster_scope(pool: &Pool) -> bool {
    let mut entries = pool.entries.iter();
    entries.any(|entry| matches!(entry, Entry::Endpoint { upstream, .. } if counts_replicas(pool, &upstream.settings)))
}

/// The lowest accept limit. The program has one count for each listener, and none that listeners share.
pub(super) fn accept_limit(service: &Service) -> Option<u32> {
    let limits = service
        .settings
        .accept_limits
        .iter()
        .filter_map(|limit| limit.connections);
    limits.min().filter(|_| service.names.socket.protocol == Protocol::Tcp)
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
    let retry_timeout = (pool.ready())
        .filter_map(|entry| service.backend_settings(entry)?.retry_timeout)
        .max()
        .filter(|_| service.names.socket.protocol == Protocol::Tcp);
    // A limit that the table cannot reach needs no counting.
    let binding = |limit: u32| Some(limit).filter(|limit| *limit < config.max_flows);
    let limits = match service.names.socket.protocol {
        Protocol::Tcp => [
            guard.connections.or(accept_limit(service)),
            guard.connections_per_route,
            guard.connections_per_client,
        ],
        Protocol::Udp => [
            binding(settings.max_flows.unwrap_or(config.udp_max_flows)),
            None,
            binding(settings.max_flows_per_client.unwrap_or(config.udp_max_flows_per_client)),
        ],
    };
    abi::Listener {
        rate: encode_rate(guard.rate),
        client_rate: encode_rate(guard.rate_per_client),
        route: pool.number.0,
        scope: scope(pool),
        limits: limits.map(|limit| limit.unwrap_or(0)),
        cluster_limits,
        cluster_rates,
        leased: if inputs.needs_lease(service) {
            abi::LEASED.into()
        } else {
            0
        },
        affinity_seconds: service.affinity_seconds(),
        connect_ms: connect_timeout.map_or(0, |timeout| u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)),
        retry_seconds: retry_timeout.map_or(0, |timeout| u8::try_from(timeout.as_secs()).unwrap_or(u8::MAX)),
        mode: if service.mode == ForwardingMode::Nat {
            mode::NAT
        } else {
            mode::DIRECT_RETURN
        },
        flags: listener_flags(inputs, service, pool),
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

/// The keys of `is_ejected_for_client` in `bpf/selection.h`.
fn client_ejections(inputs: &Inputs) -> BTreeMap<Tuple, Key> {
    let key = |(pool, client, endpoint): &(PoolNumber, IpAddr, SocketAddr)| Tuple {
        source: abi::address(*client),
        source_port: u16::try_from(pool.0 & 0xffff).unwrap_or(0).to_ne_bytes(),
        destination: abi::address(endpoint.ip()),
        destination_port: endpoint.port().to_be_bytes(),
        protocol: EJECTED_KEY,
        ..Tuple::default()
    };
    inputs
        .client_ejections
        .iter()
        .map(|ejection| (key(ejection), Key::default()))
        .collect()
}

fn listener_flags(inputs: &Inputs, service: &Service, pool: &Pool) -> u32 {
    let is_udp = service.names.socket.protocol == Protocol::Udp;
    let mut idle_timeouts = pool
        .ready()
        .filter_map(|entry| service.backend_settings(entry)?.udp.idle_timeout);
    let keeps_flows = idle_timeouts.any(|timeout| timeout > inputs.config.udp_idle_timeout);
    let flags = [
        (is_udp && !keeps_flows, listener_flag::EVICTS_FLOWS),
        (
            is_udp && service.settings.max_flows.is_none(),
            listener_flag::EVICTS_AT_LIMIT,
        ),
        (
            is_udp && service.settings.max_flows_per_client.is_none(),
            listener_flag::EVICTS_AT_LIMIT << 2,
        ),
        (
            is_udp && !inputs.client_ejections.is_empty(),
            listener_flag::HAS_CLIENT_EJECTIONS,
        ),
        (service.range.is_some(), listener_flag::SAME_PORT),
        (
            service.settings.guard.refusal == Refusal::Drop,
            listener_flag::DROP_REFUSED,
        ),
        (accept_limit(service).is_some(), listener_flag::WAITS_AT_LIMIT),
        (follows_pins(service, pool), listener_flag::HAS_PINS),
        (!inputs.proxied.is_empty(), listener_flag::HAS_PROXIED),
        (pool.group.is_some(), listener_flag::ANY_PORT),
        (
            service.affinity_seconds() > 0 && pool.has_active_check(),
            listener_flag::HAS_ACTIVE_CHECK,
        ),
        (service.preserves_client_address, listener_flag::PRESERVES_CLIENT),
        (
            service.is_behind_firewall() && !inputs.is_firewalled(service),
            listener_flag::BEHIND_FIREWALL,
        ),
        (
            inputs.kernel_only.contains(&service.names.socket),
            listener_flag::KERNEL_ONLY,
        ),
    ];
    flags
        .into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, flag)| flag)
        .sum()
}

fn encode_rate(rate: Option<plan::Rate>) -> abi::Rate {
    let Some(rate) = rate else { return abi::Rate::default() };
    let interval_ns = (nanoseconds(rate.period).unsigned_abs() / rate.amount.max(1)).max(1);
    abi::Rate {
        interval_ns,
        burst_ns: interval_ns.saturating_mul(rate.burst).min(u64::MAX / 4),
    }
}
