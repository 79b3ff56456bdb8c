//! The intermediate form: what every importer produces, and `manifests.rs` turns into objects.
//!
//! It types the structure: addresses, listeners, routes and endpoints. Settings are fields of the manifests in JSON, which the
//! model validates.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use guideway_plan::resource::PortRange;
use serde_json::{Value, json};

use crate::Format;
use crate::report::{Problem, merge};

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
    pub(crate) virtual_server_acl: Option<Value>,
}

pub(crate) struct Pool {
    pub(crate) format: Format,
    pub(crate) line: usize,
    /// Its name in messages.
    pub(crate) title: String,
    pub(crate) name: String,
    /// `spec` of an IPAddressPool.
    pub(crate) spec: Value,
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
    /// Fields of its ClientTrafficPolicy.
    pub(crate) policy: Value,
    /// The key in `Service::backends` for each hostname. The empty name stands for all others.
    pub(crate) routes: BTreeMap<String, String>,
    /// The Secrets and ConfigMaps that it refers to.
    pub(crate) objects: Vec<Value>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Tcp,
    Udp,
    Passthrough,
    /// With its `certificateRefs`.
    Terminate(Vec<Value>),
}

#[derive(Clone, Default)]
pub(crate) struct Backend {
    /// Backends with the same line and key share one object.
    pub(crate) line: usize,
    pub(crate) name: String,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Fields of the Backend, beside its endpoints.
    pub(crate) spec: Value,
    /// Fields of a route's BackendTrafficPolicy.
    pub(crate) policy: Value,
    /// Listeners whose backends name the same table share their client-IP affinity.
    pub(crate) affinity_table: Option<String>,
    /// The backends whose health elects an endpoint.
    pub(crate) voters: Vec<Backend>,
    /// `spec.validation` of a BackendTLSPolicy.
    pub(crate) tls: Option<Value>,
    /// The Secrets and ConfigMaps that it refers to.
    pub(crate) objects: Vec<Value>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// An IP address, a hostname, or the name of SRV records.
    pub(crate) host: String,
    pub(crate) port: Port,
    pub(crate) weight: u32,
    pub(crate) is_backup: bool,
    /// `healthCheck` of the endpoint, or null.
    pub(crate) check: Value,
    /// The index in `Backend::voters`, and how many of those must be up to elect it.
    pub(crate) quorum: Option<(usize, u32)>,
    /// Further fields of the endpoint, or null.
    pub(crate) fields: Value,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Fixed(u16),
    /// Added to the port that the client has dialed.
    Offset(i32),
    /// From SRV records.
    Srv,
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
            check: Value::Null,
            quorum: None,
            fields: Value::Null,
        })
    }

    /// The entry of `spec.endpoints` without its weight, for clients that dial this port.
    fn entry(&self, dialed: u16, voters: &[String]) -> Value {
        let key = if self.host.parse::<IpAddr>().is_ok() {
            "ip"
        } else {
            "hostname"
        };
        let mut entry = match self.port {
            Port::Fixed(port) => json!({ key: self.host, "port": port }),
            Port::Offset(offset) => json!({ key: self.host, "port": i32::from(dialed) + offset }),
            Port::Srv => json!({ "srv": { "name": self.host, "priority": "Ignore" } }),
        };
        if self.is_backup {
            entry["backup"] = json!(true);
        }
        if !self.check.is_null() {
            entry["healthCheck"] = self.check.clone();
        }
        if let Some((index, min_up)) = self.quorum {
            entry["quorum"] = json!({ "backend": voters.get(index), "minUp": min_up });
        }
        merge(&mut entry, &self.fields);
        entry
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
    pub(crate) fn endpoints_for(&self, dialed: u16, voters: &[String]) -> Vec<Value> {
        let (mut weighted, mut positions) = (Vec::<(Value, u32)>::new(), BTreeMap::new());
        for endpoint in &self.endpoints {
            let entry = endpoint.entry(dialed, voters);
            let index = *positions.entry(entry.to_string()).or_insert_with(|| {
                weighted.push((entry, 0));
                weighted.len() - 1
            });
            weighted[index].1 = weighted[index].1.saturating_add(endpoint.weight);
        }
        let with_weight = |(mut entry, weight): (Value, u32)| {
            if weight != 1 {
                entry["weight"] = json!(weight);
            }
            entry
        };
        weighted.into_iter().map(with_weight).collect()
    }

    /// Whether the endpoints of both can be in one Backend, as far as PROXY protocol, TLS and limits go.
    pub(crate) fn is_alike(&self, other: &Backend) -> bool {
        let fields = ["proxyProtocol", "circuitBreaker"];
        self.tls == other.tls && fields.iter().all(|field| self.policy[field] == other.policy[field])
    }

    /// Sets the connection limit of each endpoint; 0 is none. Returns whether any has one.
    pub(crate) fn set_limits(&mut self, limits: &[u32]) -> bool {
        match limits {
            _ if limits.iter().all(|limit| *limit == 0) => return false,
            [first, others @ ..] if others.iter().all(|other| other == first) => {
                self.policy["circuitBreaker"]["perEndpoint"]["maxConnections"] = json!(first);
            }
            _ => {
                // The policy's queue needs a limit of its own.
                self.policy["circuitBreaker"]["perEndpoint"]["maxConnections"] = json!(i32::MAX);
                for (endpoint, limit) in self.endpoints.iter_mut().zip(limits).filter(|(_, limit)| **limit > 0) {
                    endpoint.fields["maxConnections"] = json!(limit);
                }
            }
        }
        true
    }

    /// Sends all clients to the first endpoint that is up.
    pub(crate) fn use_in_order(&mut self) {
        self.endpoints.sort_by_key(|endpoint| endpoint.weight == 0);
        for (index, endpoint) in self.endpoints.iter_mut().enumerate() {
            endpoint.is_backup = index > 0;
        }
        self.spec["standby"]["mode"] = json!("First");
    }

    /// Keeps each client address on one endpoint.
    pub(crate) fn set_affinity(&mut self) {
        self.policy["affinity"] = json!({ "type": "ClientIP", "clientIP": { "ipv6PrefixLength": 128 } });
    }

    /// Sets the health check, and moves a probe port or address that all checked endpoints share into it.
    pub(crate) fn set_check(&mut self, check: &Value) {
        merge(&mut self.spec["healthCheck"], check);
        for field in ["port", "ip"] {
            let mut checked = self
                .endpoints
                .iter()
                .filter(|endpoint| endpoint.check["disabled"].is_null());
            let shared = checked.next().map_or(Value::Null, |first| first.check[field].clone());
            if shared.is_null() || checked.any(|endpoint| endpoint.check[field] != shared) {
                continue;
            }
            self.spec["healthCheck"]["active"]["overrides"][field] = shared;
            for endpoint in &mut self.endpoints {
                if let Some(fields) = endpoint.check.as_object_mut() {
                    fields.remove(field);
                    if fields.is_empty() {
                        endpoint.check = Value::Null;
                    }
                }
            }
        }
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
