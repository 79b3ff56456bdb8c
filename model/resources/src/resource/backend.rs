//! guideway.dev/v1alpha1 Backend: endpoints by address or by name.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::reference::weight_one;
use super::rules::{Rules, check_endpoint_address, repeated};
use super::{EndpointHealthCheck, HealthCheck, SingleWriter, WriterStatus};
use crate::format::{self, is_label_value, labels_fit};
use crate::meta::{Condition, ObjectMeta, is_default};
use crate::srv;
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 Backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backend {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: BackendSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: BackendStatus,
}

/// `spec` of a Backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendSpec {
    /// The endpoints; each address and port must be unique.
    #[schemars(length(min = 1, max = 1000))]
    pub endpoints: Vec<BackendEndpoint>,
    /// Health checks of the endpoints; a health check in a BackendTrafficPolicy takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheck>,
    /// How the endpoints with `backup: true` are used.
    #[serde(default, skip_serializing_if = "is_default")]
    pub standby: BackendStandby,
    /// Sends all connections to one endpoint at a time. Its routes then need a quorum of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub single_writer: Option<SingleWriter>,
}

/// How the standby endpoints of a Backend are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendStandby {
    /// Which of them take traffic while no primary endpoint answers.
    pub mode: StandbyMode,
    /// What happens to their sessions when a primary endpoint is back.
    pub failback: Failback,
    /// Whether a connection goes on to the next endpoint, standby ones included, when its own is at
    /// `circuitBreaker.perEndpoint.maxConnections`. It queues only at the last. Default false.
    #[serde(skip_serializing_if = "is_default")]
    pub overflow: bool,
}

/// Which standby endpoints take traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StandbyMode {
    /// All of them, by weight.
    #[default]
    All,
    /// The first in the list that answers.
    First,
}

/// What happens to the sessions of a standby endpoint when a primary endpoint is back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Failback {
    /// Connections, flows and affinity entries stay until they end; only new clients go to the primary endpoint.
    #[default]
    Keep,
    /// Connections are closed once the primary endpoint passes its active health check; flows and clients with affinity move to it.
    Close,
}

/// One endpoint of a Backend, by `ip`, `hostname` or `srv`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendEndpoint {
    /// Address; exactly one of this, `hostname` and `srv`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", ip)]
    pub ip: Option<IpAddr>,
    /// DNS name (RFC 1123), resolved by the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub hostname: Option<String>,
    /// DNS SRV records (RFC 2782), which give addresses, ports and weights.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub srv: Option<SrvEndpoint>,
    /// Port; required, except with `srv`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1))]
    pub port: u16,
    /// Share of the traffic, relative to the other endpoints; 0 means none.
    #[serde(default = "weight_one")]
    #[schemars(range(max = 1_000_000))]
    pub weight: u32,
    /// Name of its server. The endpoints of a namespace with one name are drained together. It does not affect the choice of an endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = format::SERVER_NAME))]
    pub server: Option<String>,
    /// Zone of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub zone: Option<String>,
    /// Makes it a standby endpoint, which takes traffic only while no other endpoint answers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: bool,
    /// Health check settings that differ for this endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<EndpointHealthCheck>,
    /// While this quorum holds and the endpoint is up, it takes all new sessions, and the others take none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<EndpointQuorum>,
    /// Replaces `circuitBreaker.perEndpoint.maxConnections` of a BackendTrafficPolicy. Without a `circuitBreaker`, no connection queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_connections: Option<u32>,
    /// With `hostname`, uses only the addresses of this family, unless the name has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preferred_family: Option<PreferredFamily>,
}

/// The address family that an endpoint's hostname is resolved to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PreferredFamily {
    /// A records.
    IPv4,
    /// AAAA records.
    IPv6,
}

/// Elects an endpoint by the health of another Backend, such as Redis Sentinels whose check expects this endpoint's address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndpointQuorum {
    /// The Backend of the voters, in the same namespace. It needs an active health check, and must be a backendRef of the same
    /// route, usually with weight 0.
    #[schemars(length(min = 1, max = 253))]
    pub backend: String,
    /// How many of its endpoints must be up.
    #[schemars(range(min = 1))]
    pub min_up: u16,
}

/// Endpoints from DNS SRV records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SrvEndpoint {
    /// The name of the records, such as `_postgresql._tcp.example.com` or `db.service.consul`.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub name: String,
    /// What the records' priorities mean.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: SrvPriority,
}

/// What the priorities of SRV records mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SrvPriority {
    /// Records above the lowest priority are standby endpoints, in order of priority.
    #[default]
    Standby,
    /// All records take traffic.
    Ignore,
}

/// `status` of a Backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendStatus {
    /// `Accepted`, `ResolvedRefs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The writer, with `spec.singleWriter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writer: Option<WriterStatus>,
}

impl Rules for Backend {
    /// Moves an IP address given as `hostname` to `ip`.
    fn fill_defaults(&mut self) {
        for endpoint in self.spec.endpoints.iter_mut().filter(|endpoint| endpoint.ip.is_none()) {
            endpoint.ip = endpoint.hostname.as_ref().and_then(|name| name.parse().ok());
            endpoint.hostname.take_if(|_| endpoint.ip.is_some());
        }
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let endpoints = &self.spec.endpoints;
        for (index, endpoint) in endpoints.iter().enumerate() {
            endpoint.check(&format!("spec.endpoints[{index}]"), errors);
        }
        let identity = |endpoint: &BackendEndpoint| {
            let srv = endpoint.srv.as_ref().map(|srv| srv.name.to_ascii_lowercase());
            (endpoint.ip, endpoint.hostname.clone(), srv, endpoint.port)
        };
        for (index, first) in repeated(endpoints.iter().map(identity)) {
            errors.duplicate(
                format!("spec.endpoints[{index}]"),
                format_args!("duplicates the address and port of spec.endpoints[{first}]"),
            );
        }
        if let Some(health) = &self.spec.health_check {
            health.check("spec.healthCheck", errors);
        }
        if let Some(single_writer) = &self.spec.single_writer {
            single_writer.check("spec.singleWriter", errors);
            if !is_default(&self.spec.standby) {
                errors.forbidden(
                    "spec.standby",
                    "must not be set together with singleWriter, which uses one endpoint and never fails back; remove it",
                );
            }
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

impl BackendSpec {
    /// Its JSON as a user would write it, without the weights of 1.
    pub fn to_manifest(&self) -> Value {
        let mut json = json!(self);
        let entries = json["endpoints"].as_array_mut().into_iter().flatten();
        for (entry, endpoint) in entries.filter_map(Value::as_object_mut).zip(&self.endpoints) {
            if endpoint.weight == 1 {
                entry.shift_remove("weight");
            }
        }
        json
    }
}

impl BackendEndpoint {
    /// An endpoint with the default settings. `host` is an IP address or a hostname.
    pub fn new(host: &str, port: u16) -> BackendEndpoint {
        let ip = host.parse().ok();
        BackendEndpoint {
            ip,
            hostname: ip.is_none().then(|| host.to_owned()),
            srv: None,
            port,
            weight: 1,
            server: None,
            zone: None,
            backup: false,
            health_check: None,
            quorum: None,
            max_connections: None,
            preferred_family: None,
        }
    }

    /// The key under which the nodes resolve it; `None` for an `ip`.
    pub fn lookup_key(&self) -> Option<String> {
        let hostname = self.hostname.as_deref().map(str::to_ascii_lowercase);
        hostname.or_else(|| Some(srv::lookup_key(&self.srv.as_ref()?.name)))
    }

    fn check(&self, path: &str, errors: &mut FieldErrors) {
        match (self.ip, &self.hostname) {
            (Some(_), Some(_)) => errors.forbidden(
                format!("{path}.hostname"),
                "must not be set together with ip: set exactly one of ip and hostname",
            ),
            (None, None) if self.srv.is_some() => {}
            (None, None) => errors.required(path, "ip or hostname must be set, or else srv: set exactly one of them"),
            (Some(ip), None) => check_endpoint_address(ip, &format!("{path}.ip"), errors),
            (None, Some(name)) => check_hostname(name, &format!("{path}.hostname"), errors),
        }
        match &self.srv {
            Some(_) if self.ip.is_some() || self.hostname.is_some() || self.port != 0 => errors.forbidden(
                format!("{path}.srv"),
                "must not be set together with ip, hostname or port, which the SRV records supply",
            ),
            Some(srv) => check_hostname(&srv.name, &format!("{path}.srv.name"), errors),
            None if self.port == 0 => errors.required(format!("{path}.port"), "must be set"),
            None => {}
        }
        if self.preferred_family.is_some() && self.hostname.is_none() {
            errors.forbidden(format!("{path}.preferredFamily"), "must only be set with hostname");
        }
        if let Some(health) = &self.health_check {
            health.check(&format!("{path}.healthCheck"), errors);
        }
        if let Some(zone) = &self.zone
            && !is_label_value(zone)
        {
            errors.invalid_text(
                format!("{path}.zone"),
                zone,
                "must be letters, digits, '-', '_' and '.', starting and ending with a letter or digit",
            );
        }
    }
}

fn check_hostname(name: &str, path: &str, errors: &mut FieldErrors) {
    if !labels_fit(name) {
        errors.invalid_text(path, name, "must have at most 63 characters between dots (RFC 1123)");
    }
}
