//! guideway.dev/v1alpha1 Backend: endpoints by address or by name.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::HealthCheck;
use super::reference::weight_one;
use super::rules::{Rules, check_endpoint_address, repeated};
use crate::format::{self, is_label_value, labels_fit};
use crate::meta::{Condition, ObjectMeta, is_default};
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
}

/// How the standby endpoints of a Backend are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendStandby {
    /// Which of them take traffic while no primary endpoint answers.
    pub mode: StandbyMode,
    /// What happens to their sessions when a primary endpoint is back.
    pub failback: Failback,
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

/// One endpoint of a Backend, by `ip` or by `hostname`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackendEndpoint {
    /// Address; either this or `hostname`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", ip)]
    pub ip: Option<IpAddr>,
    /// DNS name (RFC 1123), resolved by the nodes; either this or `ip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_NAME_INPUT))]
    pub hostname: Option<String>,
    /// Port.
    #[schemars(range(min = 1))]
    pub port: u16,
    /// Share of the traffic, relative to the other endpoints; 0 means none.
    #[serde(default = "weight_one")]
    #[schemars(range(max = 1_000_000))]
    pub weight: u32,
    /// Zone of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub zone: Option<String>,
    /// Makes it a standby endpoint, which takes traffic only while no other endpoint answers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backup: bool,
}

/// `status` of a Backend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendStatus {
    /// `Accepted`, `ResolvedRefs`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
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
        let identity = |endpoint: &BackendEndpoint| (endpoint.ip, endpoint.hostname.clone(), endpoint.port);
        for (index, first) in repeated(endpoints.iter().map(identity)) {
            errors.duplicate(
                format!("spec.endpoints[{index}]"),
                format_args!("duplicates the address and port of spec.endpoints[{first}]"),
            );
        }
        if let Some(health) = &self.spec.health_check {
            health.check("spec.healthCheck", errors);
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

impl BackendSpec {
    /// Whether it has a field of `State::BALANCING`.
    #[doc(hidden)]
    pub fn sets_standby(&self) -> bool {
        !is_default(&self.standby) || self.endpoints.iter().any(|endpoint| endpoint.backup)
    }
}

impl BackendEndpoint {
    fn check(&self, path: &str, errors: &mut FieldErrors) {
        match (self.ip, &self.hostname) {
            (Some(_), Some(_)) => errors.forbidden(
                format!("{path}.hostname"),
                "must not be set together with ip: set exactly one of ip and hostname",
            ),
            (None, None) => errors.required(path, "ip or hostname must be set: set exactly one of them"),
            (Some(ip), None) => check_endpoint_address(ip, &format!("{path}.ip"), errors),
            (None, Some(name)) => check_hostname(name, &format!("{path}.hostname"), errors),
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
