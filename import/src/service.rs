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
use crate::report::{Problem, Report, merge};

/// Maximum parents of a route. A service whose port range needs more listeners is left out.
const MAX_LISTENERS: usize = 32;
/// SSH, HTTP and OpenVPN, which people put behind the default route of an SNI router.
const PLAINTEXT_PORTS: [u16; 3] = [22, 80, 1194];

#[derive(Default)]
pub(crate) struct Config {
    pub(crate) services: Vec<Service>,
    pub(crate) pools: Vec<Pool>,
    /// The addresses that VRRP moves, and their lines.
    pub(crate) floating: BTreeMap<IpAddr, usize>,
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
        })
    }

    /// The entry of `spec.endpoints` without its weight, for clients that dial this port.
    fn entry(&self, dialed: u16) -> Value {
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
        entry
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

    /// `spec.endpoints`. Servers with one address become one endpoint with the sum of their weights.
    pub(crate) fn endpoints_for(&self, dialed: u16) -> Vec<Value> {
        let mut weighted: Vec<(Value, u32)> = Vec::new();
        for endpoint in &self.endpoints {
            let entry = endpoint.entry(dialed);
            match weighted.iter().position(|(other, _)| *other == entry) {
                Some(index) => weighted[index].1 = weighted[index].1.saturating_add(endpoint.weight),
                None => weighted.push((entry, endpoint.weight)),
            }
        }
        let with_weight = |(mut entry, weight): (Value, u32)| {
            if weight != 1 {
                entry["weight"] = json!(weight);
            }
            entry
        };
        weighted.into_iter().map(with_weight).collect()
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

    /// A Passthrough listener refuses clients without a ClientHello, which the original sends to this default backend.
    pub(crate) fn check_default_of_sni_router(&self, report: &Report<'_>, line: usize) -> Result<(), Problem> {
        let is_plaintext =
            |endpoint: &Endpoint| matches!(endpoint.port, Port::Fixed(port) if PLAINTEXT_PORTS.contains(&port));
        if self.endpoints.iter().any(is_plaintext) {
            return Err(Problem::unsupported(
                line,
                "serving TLS by SNI and another protocol on one port",
            ));
        }
        report.warn(
            line,
            format!(
                "clients that do not start with TLS are refused, instead of reaching {}",
                self.name
            ),
        );
        Ok(())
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
