//! The intermediate form: what every importer produces, and `render.rs` turns into manifests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use guideway_resources::resource::{
    AffinityType, Authorization, BackendAffinity, BackendEndpoint, BackendLoadBalancer, BackendProxyProtocol,
    BackendProxyUdp, BackendProxyVersion, BackendSpec, BackendTlsValidation, BackendTrafficPolicySpec,
    ClientIpAffinity, ClientTrafficPolicySpec, EndpointHealthCheck, EndpointQuorum, ForwardingMode, HealthCheck,
    HealthCheckOverrides, IpAddressPoolSpec, LoadBalancerType, PerEndpointCircuitBreaker, PortRange, PreferredFamily,
    SrvEndpoint, SrvPriority, StandbyMode,
};

use crate::Format;
use crate::manifest::Manifest;
use crate::report::Problem;

/// The highest limit that a policy can have, which stands for none.
pub(crate) const UNLIMITED: u32 = i32::MAX.unsigned_abs();
/// Maximum parents of a route. A service whose port range needs more listeners is left out.
const MAX_LISTENERS: usize = 32;
/// The server name whose route takes the clients of an SNI router that do not start with TLS. No host has it (RFC 6761).
pub(crate) const PLAINTEXT_HOSTNAME: &str = "plaintext.invalid";

#[derive(Default)]
pub(crate) struct Config {
    pub(crate) services: Vec<Service>,
    pub(crate) pools: Vec<Pool>,
    /// The addresses that VRRP moves, and their lines.
    pub(crate) floating: BTreeMap<IpAddr, usize>,
    /// `spec.authorization` for keepalived's virtual servers.
    pub(crate) virtual_server_acl: Option<Authorization>,
}

pub(crate) struct Pool {
    pub(crate) format: Format,
    pub(crate) line: usize,
    /// Its name in messages.
    pub(crate) title: String,
    pub(crate) name: String,
    pub(crate) spec: IpAddressPoolSpec,
}

/// The unit that is imported or left out.
pub(crate) struct Service {
    pub(crate) format: Format,
    pub(crate) line: usize,
    /// Its name in messages, such as `listen db`.
    pub(crate) title: String,
    pub(crate) name: String,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) backends: BTreeMap<String, Backend>,
}

#[derive(Clone, Default)]
pub(crate) struct Listener {
    /// `None` for a wildcard bind.
    pub(crate) address: Option<IpAddr>,
    /// Whether it binds an IPv6 address, or the IPv6 wildcard.
    pub(crate) has_ipv6: bool,
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
    /// Empty for all names.
    pub(crate) hostname: String,
    pub(crate) policy: ClientTrafficPolicySpec,
    /// The key in `Service::backends` for each hostname. The empty name stands for all others.
    pub(crate) routes: BTreeMap<String, String>,
    /// The Secrets and ConfigMaps that it refers to.
    pub(crate) objects: Vec<Manifest>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Tcp,
    Udp,
    Passthrough,
    /// Plain HTTP, for the listener's hostname.
    Http,
    /// With the names of its certificates' Secrets.
    Terminate(Vec<String>),
}

#[derive(Clone, Default)]
pub(crate) struct Backend {
    /// Backends with the same line and key share one object.
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Its `endpoints` are empty.
    pub(crate) spec: BackendSpec,
    /// The policy of each route to it.
    pub(crate) policy: BackendTrafficPolicySpec,
    /// Listeners whose backends name the same table share their client-IP affinity.
    pub(crate) affinity_table: Option<String>,
    /// The backends whose health elects an endpoint.
    pub(crate) voters: Vec<Backend>,
    pub(crate) tls: Option<BackendTlsValidation>,
    /// The Secrets and ConfigMaps that it refers to.
    pub(crate) objects: Vec<Manifest>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// An IP address, a hostname, or the name of SRV records.
    pub(crate) host: String,
    pub(crate) port: Port,
    pub(crate) weight: u32,
    pub(crate) is_backup: bool,
    pub(crate) check: EndpointHealthCheck,
    /// The index in `Backend::voters`, and how many of those must be up to elect it.
    pub(crate) quorum: Option<(usize, u32)>,
    pub(crate) server: Option<String>,
    pub(crate) max_connections: Option<u32>,
    pub(crate) preferred_family: Option<PreferredFamily>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Fixed(u16),
    /// Added to the port that the client has dialed.
    Offset(i32),
    /// From SRV records.
    Srv,
}

impl Config {
    /// Whether a route has no forwarding mode, or a pool comes without routes.
    pub(crate) fn has_choice_of_mode(&self) -> bool {
        let mut backends = self.services.iter().flat_map(|service| service.backends.values());
        self.services.is_empty() || backends.any(|backend| backend.policy.forwarding.mode == ForwardingMode::Proxy)
    }

    /// Makes Auto the mode of the routes that have none: as the default of the pools, or without pools in each route's policy.
    pub(crate) fn use_auto(&mut self) {
        for pool in &mut self.pools {
            pool.spec.default_forwarding_mode = ForwardingMode::Auto;
        }
        for backend in self
            .services
            .iter_mut()
            .flat_map(|service| service.backends.values_mut())
        {
            if self.pools.is_empty() && backend.policy.forwarding.mode == ForwardingMode::Proxy {
                backend.policy.forwarding.mode = ForwardingMode::Auto;
            }
        }
    }
}

impl Pool {
    /// A pool of single addresses, which a Gateway gets only if it names them.
    pub(crate) fn spec_for<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> IpAddressPoolSpec {
        IpAddressPoolSpec {
            addresses: addresses.into_iter().copied().map(Into::into).collect(),
            auto_assign: false,
            ..IpAddressPoolSpec::default()
        }
    }
}

impl Listener {
    /// Gives it a port range if it has more than one port.
    pub(crate) fn set_ports(&mut self, ports: &RangeInclusive<u16>) {
        let (start, end) = (*ports.start(), *ports.end());
        self.policy.port_range = (start < end).then_some(PortRange { start, end });
    }
}

impl Endpoint {
    pub(crate) fn new(line: usize, host: &str, port: Port) -> Result<Endpoint, Problem> {
        // Digits and dots alone are a mistyped IPv4 address.
        if host.parse::<IpAddr>().is_err() && !host.contains(|c: char| c.is_ascii_alphabetic()) {
            return Err(Problem::new(
                line,
                format!("{host:?} is neither an IP address nor a hostname"),
            ));
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        Ok(Endpoint {
            host,
            port,
            weight: 1,
            is_backup: false,
            check: EndpointHealthCheck::default(),
            quorum: None,
            server: None,
            max_connections: None,
            preferred_family: None,
        })
    }

    /// The entry of `spec.endpoints` without its weight, for clients that dial this port.
    fn entry(&self, dialed: u16, voters: &[String]) -> BackendEndpoint {
        let mut entry = BackendEndpoint::new(&self.host, 0);
        match self.port {
            Port::Fixed(port) => entry.port = port,
            // Validation refuses the port 0.
            Port::Offset(offset) => entry.port = u16::try_from(i32::from(dialed) + offset).unwrap_or(0),
            Port::Srv => {
                entry.srv = entry.hostname.take().map(|name| SrvEndpoint {
                    name,
                    priority: SrvPriority::Ignore,
                });
            }
        }
        let quorum = self.quorum.map(|(index, min_up)| EndpointQuorum {
            backend: voters.get(index).cloned().unwrap_or_default(),
            min_up: u16::try_from(min_up).unwrap_or(u16::MAX),
        });
        BackendEndpoint {
            weight: 0,
            server: self.server.clone(),
            backup: self.is_backup,
            health_check: (self.check != EndpointHealthCheck::default()).then(|| self.check.clone()),
            quorum,
            max_connections: self.max_connections,
            preferred_family: self.preferred_family,
            ..entry
        }
    }

    pub(crate) fn is_hostname(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

impl Backend {
    pub(crate) fn depends_on_dialed_port(&self) -> bool {
        self.endpoints
            .iter()
            .any(|endpoint| matches!(endpoint.port, Port::Offset(_)))
    }

    pub(crate) fn keeps_dialed_port(&self) -> bool {
        self.endpoints.iter().all(|endpoint| endpoint.port == Port::Offset(0))
    }

    /// `spec.endpoints`. Servers with one address become one endpoint with the sum of their weights. `voters` are the object names
    /// of [`Backend::voters`].
    pub(crate) fn endpoints_for(&self, dialed: u16, voters: &[String]) -> Vec<BackendEndpoint> {
        let (mut entries, mut positions) = (Vec::new(), BTreeMap::new());
        for endpoint in &self.endpoints {
            let entry = endpoint.entry(dialed, voters);
            let index = *positions.entry(format!("{entry:?}")).or_insert_with(|| {
                entries.push(entry);
                entries.len() - 1
            });
            entries[index].weight = entries[index].weight.saturating_add(endpoint.weight);
        }
        entries
    }

    /// Whether the endpoints of both can be in one Backend, as far as PROXY protocol, TLS and limits go.
    pub(crate) fn is_alike(&self, other: &Backend) -> bool {
        self.tls == other.tls
            && self.policy.proxy_protocol == other.policy.proxy_protocol
            && self.policy.circuit_breaker == other.policy.circuit_breaker
    }

    pub(crate) fn has_active_check(&self) -> bool {
        (self.spec.health_check.as_ref()).is_some_and(|check| check.active.is_some())
    }

    /// Sets the connection limit of each endpoint; 0 is none. Returns whether any has one.
    pub(crate) fn set_limits(&mut self, limits: &[u32]) -> bool {
        let shared = match limits {
            _ if limits.iter().all(|limit| *limit == 0) => return false,
            [first, others @ ..] if others.iter().all(|other| other == first) => *first,
            _ => {
                for (endpoint, limit) in self.endpoints.iter_mut().zip(limits) {
                    endpoint.max_connections = (*limit > 0).then_some(*limit);
                }
                // The policy's queue needs a limit of its own.
                UNLIMITED
            }
        };
        self.policy.circuit_breaker.get_or_insert_default().per_endpoint = Some(PerEndpointCircuitBreaker {
            max_connections: Some(shared),
        });
        true
    }

    pub(crate) fn set_algorithm(&mut self, algorithm: LoadBalancerType) {
        self.policy.load_balancer = Some(BackendLoadBalancer {
            load_balancer_type: algorithm,
            ..BackendLoadBalancer::default()
        });
    }

    pub(crate) fn set_proxy_protocol(&mut self, version: BackendProxyVersion) {
        self.policy.proxy_protocol = Some(BackendProxyProtocol {
            version,
            udp: BackendProxyUdp::default(),
            checksum: false,
        });
    }

    /// Sends all clients to the first endpoint that is up.
    pub(crate) fn use_in_order(&mut self) {
        self.endpoints.sort_by_key(|endpoint| endpoint.weight == 0);
        for (index, endpoint) in self.endpoints.iter_mut().enumerate() {
            endpoint.is_backup = index > 0;
        }
        self.spec.standby.mode = StandbyMode::First;
    }

    /// Keeps each client address on one endpoint. Returns the settings of that.
    pub(crate) fn set_affinity(&mut self) -> &mut ClientIpAffinity {
        let affinity = self.policy.affinity.insert(BackendAffinity {
            affinity_type: AffinityType::ClientIP,
            ..BackendAffinity::default()
        });
        affinity.client_ip.insert(ClientIpAffinity {
            ipv6_prefix_length: 128,
            ..ClientIpAffinity::default()
        })
    }

    /// Sets the health check, and moves a probe port or address that all checked endpoints share into it.
    pub(crate) fn set_check(&mut self, mut check: HealthCheck) {
        let overrides = HealthCheckOverrides {
            port: self.take_shared(|check| &mut check.port),
            ip: self.take_shared(|check| &mut check.ip),
        };
        if let Some(active) = &mut check.active
            && overrides != HealthCheckOverrides::default()
        {
            active.overrides = Some(overrides);
        }
        self.spec.health_check = Some(check);
    }

    /// Removes a setting from the checked endpoints if all have the same.
    fn take_shared<T: Copy + PartialEq>(&mut self, field: fn(&mut EndpointHealthCheck) -> &mut Option<T>) -> Option<T> {
        let checked = self.endpoints.iter_mut().filter(|endpoint| !endpoint.check.disabled);
        let settings = Vec::from_iter(checked.map(|endpoint| field(&mut endpoint.check)));
        let shared = **settings.first()?;
        if settings.iter().any(|own| **own != shared) {
            return None;
        }
        for own in settings {
            *own = None;
        }
        shared
    }
}

/// The ports of each listener. `is_uniform` says that all ports behave alike and map to the same server port.
pub(crate) fn port_ranges(
    line: usize,
    ports: RangeInclusive<u16>,
    is_uniform: bool,
) -> Result<Vec<RangeInclusive<u16>>, Problem> {
    let ports: Vec<u16> = ports.collect();
    if ports.is_empty() {
        return Err(Problem::new(line, "the port range ends before it starts"));
    }
    let chunks = ports.chunks(if is_uniform { PortRange::MAX_PROXIED } else { 1 });
    if chunks.len() > MAX_LISTENERS {
        let message =
            format!("this range needs more than {MAX_LISTENERS} listeners; use no TLS, and keep the client's port");
        return Err(Problem::new(line, message));
    }
    Ok(chunks.map(|chunk| chunk[0]..=chunk[chunk.len() - 1]).collect())
}

/// The hostnames of routes that would take a name's clients if it had no route, the narrowest first.
pub(crate) fn wider_names(name: &str) -> Vec<String> {
    if name.is_empty() {
        return Vec::new();
    }
    let name = name.trim_start_matches("*.");
    let wildcards = name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..]));
    wildcards.chain([String::new()]).collect()
}
