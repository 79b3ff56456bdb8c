//! guideway.dev/v1alpha1 ExposedService: a service as its user wrote it.
//!
//! This module has the types of its fields. The crate `expose` judges their values, since it knows the parts that they stand for.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::rules::Rules;
use super::{BackendSpec, BackendTlsPolicySpec, BackendTrafficPolicySpec, ClientTrafficPolicySpec};
use crate::dialect;
use crate::meta::rules::NameRule;
use crate::meta::{ObjectMeta, is_default};
use crate::settings::ForwardingMode;
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 ExposedService: a service as one object. Its Gateway, routes, Backend and policies are derived from it, and
/// cannot be written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExposedService {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: ExposedServiceSpec,
}

/// `spec` of an ExposedService. It is stored as it was written, without defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct ExposedServiceSpec {
    /// Ports to listen on, at most 16; required.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// TCP, UDP or TLS. Default: TCP, or TLS with `hostnames`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// The servers as `HOST:PORT`, or as `HOST` for the ports of the service. `NAME=` before one names its server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// Relative shares by endpoint or server. Default: 1.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub weights: BTreeMap<String, u32>,
    /// Endpoints that take traffic only while no other answers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub standby: Vec<String>,
    /// Sends all connections to one healthy endpoint, and never to two at once.
    #[serde(skip_serializing_if = "is_default")]
    pub single_writer: bool,
    /// The names of a site, which lets services share a port. The most specific name wins. `*` takes the names that no other service
    /// has, and the clients without one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hostnames: Vec<String>,
    /// The site's plain HTTP ports, among its `ports`. The `Host` of a connection's first request selects the site. Default: 80.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_ports: Option<Vec<u16>>,
    /// Terminates TLS with a certificate that is ordered by ACME.
    #[serde(skip_serializing_if = "is_default")]
    pub acme: bool,
    /// The ACMEIssuer. Default: the one named default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Also routes QUIC with these server names, from the same UDP port.
    #[serde(skip_serializing_if = "is_default")]
    pub quic: bool,
    /// IP addresses to listen on, or names of IPAddressPools. Default: for a site or a redirect, the address of the other sites. Otherwise
    /// an address of a pool with autoAssign, or else the nodes' own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The addresses and CIDRs of the clients to admit, or `any`. It must not be empty. Default: those that the nodes' firewalls admit.
    /// To remove a stored list, write `[any]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// The addresses and CIDRs of the clients to refuse. If `allow` has a client too, the longer prefix decides. To remove a stored list, write `[]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<String>,
    /// The health check, as `guideway expose --check` takes it, such as `postgresql` or `http:/healthz`. Default: tcp, or passive for UDP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// The time between probes. Default: 2s, or 500ms for the check tcp.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_interval: Option<String>,
    /// The Secret that the check postgresql, mysql, galera or redis logs in with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_secret: Option<String>,
    /// Closes the TCP connections of an endpoint when it fails its health check.
    #[serde(skip_serializing_if = "is_default")]
    pub close_on_down: bool,
    /// The forwarding mode. Default: that of the IPAddressPool, or else Proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<ForwardingMode>,
    /// Lets the endpoints see the clients' addresses.
    #[serde(skip_serializing_if = "is_default")]
    pub preserve_client_address: bool,
    /// Keeps each client address on one server, across all ports. Default: true for UDP with several ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<bool>,
    /// Like `affinity`, and across every service of the namespace that names this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity_group: Option<String>,
    /// Closes sessions that have had no data for this long. Default: 1h, or 60s for UDP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<String>,
    /// Sends each server the client's address in a PROXY protocol header: V1 or V2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<String>,
    /// Terminates TLS with the certificate in this Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// Answers each HTTP request with 308 and the same host, path and query over HTTPS. Such a service has no endpoints.
    #[serde(rename = "redirectToHTTPS", skip_serializing_if = "is_default")]
    pub redirect_to_https: bool,
    /// Any other setting of a ClientTrafficPolicy.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "other_settings::<ClientTrafficPolicySpec>")]
    pub client_policy: Map<String, Value>,
    /// Any other setting of a BackendTrafficPolicy. Its `healthCheck` refines `check`, field by field.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "other_settings::<BackendTrafficPolicySpec>")]
    pub backend_policy: Map<String, Value>,
    /// Any other setting of a Backend. An entry of its `endpoints` refines the endpoint with that address, or names SRV records.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "other_settings::<BackendSpec>")]
    pub backend: Map<String, Value>,
    /// The settings of a BackendTLSPolicy, which encrypts the connections to the endpoints.
    #[serde(rename = "backendTLS", skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "other_settings::<BackendTlsPolicySpec>")]
    pub backend_tls: Map<String, Value>,
}

impl ExposedServiceSpec {
    /// The fields that hold the settings of a part, under the names that they have there.
    pub const EMBEDDED: [&str; 4] = ["clientPolicy", "backendPolicy", "backend", "backendTLS"];

    /// The default of `httpPorts`.
    pub const HTTP_PORT: u16 = 80;

    /// Whether it shares its ports with others by name: it has `hostnames`, or is a redirect.
    pub fn is_site(&self) -> bool {
        !self.hostnames.is_empty() || self.redirect_to_https
    }

    /// The ports on which the `Host` of a request selects the service.
    pub fn plain_http_ports(&self) -> Vec<u16> {
        let listed = self.http_ports.as_deref().unwrap_or(&[ExposedServiceSpec::HTTP_PORT]);
        let ports = self.ports.iter().copied();
        Vec::from_iter(ports.filter(|port| !self.hostnames.is_empty() && listed.contains(port)))
    }
}

/// The schema of a part's `spec` without its targets. Other fields of the service add to it, so nothing is required or has a default.
fn other_settings<T: JsonSchema>(_: &mut SchemaGenerator) -> Schema {
    let mut schema = dialect::settings(true).into_generator().root_schema_for::<T>();
    schema.remove("description");
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        properties.shift_remove("targetRefs");
    }
    make_optional(&mut schema);
    schema
}

fn make_optional(schema: &mut Schema) {
    schema.remove("required");
    schema.remove("default");
    schemars::transform::transform_subschemas(&mut make_optional, schema);
}

impl Rules for ExposedService {
    const NAMES: NameRule = NameRule::Label;

    fn check(&self, _version: &str, _errors: &mut FieldErrors) {}

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
