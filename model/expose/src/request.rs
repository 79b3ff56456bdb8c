//! The fields of a request, and their validation.

use std::collections::BTreeMap;

use guideway_resources::resource::{Authorization, BackendTrafficPolicySpec, ClientTrafficPolicySpec};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::endpoints::{Weight, endpoint, standby};
use crate::{Error, Naming, Service, check, invalid, policy};

/// A BackendTrafficPolicy has at most this many targets.
const MAX_PORTS: usize = 16;

/// The most items in a list, which is the limit of a Backend's endpoints.
pub(crate) const MAX_ITEMS: usize = 1000;

/// The settings of a service. An update keeps those that it omits; `null`, `false` or an empty list returns one to its default.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "the switches of a request")]
pub struct Spec {
    /// Ports to listen on, at most 16; required for a new service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// TCP, UDP or TLS; it cannot change. Default: TCP, or TLS with `hostnames`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// The servers as `HOST:PORT`, or as `HOST` for the ports of the service; required for a new service. `NAME=` before one names its
    /// server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// Endpoints to add, while the others stay. Only in a request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub add_endpoints: Vec<String>,
    /// Endpoints or servers to remove, while the others stay. Only in a request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove_endpoints: Vec<String>,
    /// Relative shares by endpoint or server. Those that an update omits stay. Default: 1.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub weights: BTreeMap<String, u32>,
    /// Endpoints that take traffic only while no other answers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub standby: Vec<String>,
    /// Sends all connections to one healthy endpoint, and never to two at once.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_writer: bool,
    /// The server names of a TLS service, which lets services share a port. `*` takes the names that no other service has, and the
    /// clients without one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hostnames: Vec<String>,
    /// Terminates TLS with a certificate that is ordered by ACME.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub acme: bool,
    /// The ACMEIssuer. Default: the one named default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Also routes QUIC with these server names, from the same UDP port.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub quic: bool,
    /// IP addresses to listen on, or names of IPAddressPools. Default: an address of a pool with autoAssign, or else the nodes' own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The addresses and CIDRs of the clients to admit, or `any`. Default: those that the nodes' firewalls admit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub close_on_down: bool,
    /// The forwarding mode. Default: that of the IPAddressPool, or else Proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<Forwarding>,
    /// Lets the endpoints see the clients' addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preserve_client_address: bool,
    /// Keeps each client address on one server, across all ports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub affinity: bool,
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
    #[serde(rename = "redirectToHTTPS", skip_serializing_if = "std::ops::Not::not")]
    pub redirect_to_https: bool,
    /// Any other setting of a ClientTrafficPolicy. An update merges it into the stored ones.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "policy::settings_schema::<ClientTrafficPolicySpec>")]
    pub client_policy: Map<String, Value>,
    /// Any other setting of a BackendTrafficPolicy. An update merges it into the stored ones.
    #[serde(skip_serializing_if = "Map::is_empty")]
    #[schemars(schema_with = "policy::settings_schema::<BackendTrafficPolicySpec>")]
    pub backend_policy: Map<String, Value>,
    /// Fields that return to their defaults before the others apply. Only in a request.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reset: Vec<Setting>,
}

/// A field that can return to its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(missing_docs, reason = "each is the field of that name")]
pub enum Setting {
    Standby,
    Addresses,
    Allow,
    Check,
    CheckInterval,
    CheckSecret,
    CloseOnDown,
    Forwarding,
    PreserveClientAddress,
    Quic,
    Acme,
    Issuer,
    SingleWriter,
    Weights,
    Affinity,
    AffinityGroup,
    IdleTimeout,
    ProxyProtocol,
    Certificate,
    ClientPolicy,
    BackendPolicy,
}

/// `spec.forwarding.mode` of a BackendTrafficPolicy.
pub type Forwarding = guideway_resources::resource::ForwardingMode;

impl Service {
    pub(crate) fn read(namespace: &str, name: &str, spec: &Value, naming: Naming) -> Result<Service, Error> {
        if !spec.is_object() && !spec.is_null() {
            return Err(Error::Invalid {
                field: "spec".to_owned(),
                rule: "must be an object".to_owned(),
            });
        }
        let switch = |name| Ok::<_, Error>(field(spec, name, "true or false")?.unwrap_or(false));
        let ports: Vec<u16> = field(spec, "ports", PORTS)?.unwrap_or_default();
        if ports.len() > MAX_PORTS {
            return Err(invalid(
                "ports",
                format!("takes at most {MAX_PORTS} ports; use a port range for more"),
            ));
        }
        if ports.contains(&0) {
            return Err(invalid("ports", format!("must be {PORTS}")));
        }
        Ok(Service {
            name: dns_label(name).map_err(|rule| Error::Invalid {
                field: "metadata.name".to_owned(),
                rule,
            })?,
            namespace: namespace.to_owned(),
            naming,
            protocol: field(spec, "protocol", "TCP, UDP or TLS")?,
            ports,
            endpoints: list(spec, "endpoints", endpoint)?,
            added: list(spec, "addEndpoints", endpoint)?,
            removed: list(spec, "removeEndpoints", endpoint)?,
            weights: weights(spec)?,
            standbys: list(spec, "standby", standby)?,
            single_writer: switch("singleWriter")?,
            hostnames: list(spec, "hostnames", |text| not_empty(&text.to_ascii_lowercase()))?,
            acme: switch("acme")?,
            issuer: text(spec, "issuer", dns_label)?,
            quic: switch("quic")?,
            addresses: list(spec, "addresses", not_empty)?,
            acl: acl(spec)?,
            check: text(spec, "check", check::parse)?,
            check_interval: text(spec, "checkInterval", duration)?,
            check_secret: text(spec, "checkSecret", not_empty)?,
            close_on_down: switch("closeOnDown")?,
            forwarding: field(spec, "forwarding", "Auto, Proxy, NAT or DirectReturn")?,
            preserve_client_address: switch("preserveClientAddress")?,
            affinity: switch("affinity")?,
            affinity_group: text(spec, "affinityGroup", dns_label)?,
            idle_timeout: text(spec, "idleTimeout", duration)?,
            proxy_protocol: text(spec, "proxyProtocol", proxy_version)?,
            certificate: text(spec, "certificate", not_empty)?,
            redirect: field(spec, "redirectToHTTPS", "true or false")?,
            client_policy: policy::CLIENT.read(spec, naming)?,
            backend_policy: policy::BACKEND.read(spec, naming)?,
            reset: resets(spec)?,
        })
    }
}

const PORTS: &str = "a list of numbers from 1 to 65535";

/// The fields that `reset` names, and those whose value is empty.
fn resets(spec: &Value) -> Result<Vec<Setting>, Error> {
    let mut all: Vec<Setting> = field(spec, "reset", "a list of fields that have a default")?.unwrap_or_default();
    for (name, value) in spec.as_object().into_iter().flatten() {
        if !value.is_null() && *value != false && value.as_array().is_none_or(|list| !list.is_empty()) {
            continue;
        }
        if ["ports", "endpoints", "hostnames"].contains(&name.as_str()) {
            return Err(invalid(name, "cannot be empty; omit it to keep the stored value"));
        }
        all.extend(Setting::deserialize(Value::from(name.as_str())));
    }
    Ok(all)
}

fn acl(spec: &Value) -> Result<Option<Authorization>, Error> {
    let clients = list(spec, "allow", not_empty)?;
    let acl = (!clients.is_empty()).then(|| Authorization::allowing(&clients));
    acl.transpose().map_err(|rule| invalid("allow", rule))
}

fn weights(spec: &Value) -> Result<Vec<Weight>, Error> {
    let expected = "an object with a whole number for each HOST or HOST:PORT";
    let weights: BTreeMap<String, Option<u32>> = field(spec, "weights", expected)?.unwrap_or_default();
    if weights.len() > MAX_ITEMS {
        return Err(invalid("weights", format!("must have at most {MAX_ITEMS} items")));
    }
    let weights = weights.into_iter().map(|(text, weight)| {
        Ok(Weight {
            endpoint: endpoint(&text).map_err(|rule| invalid("weights", format!("{text:?} {rule}")))?,
            text,
            weight: weight.unwrap_or(1),
        })
    });
    weights.collect()
}

fn field<T: DeserializeOwned>(spec: &Value, name: &str, expected: &str) -> Result<Option<T>, Error> {
    Option::deserialize(&spec[name]).map_err(|_| invalid(name, format!("must be {expected}")))
}

fn text<T>(spec: &Value, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, Error> {
    let text: Option<String> = field(spec, name, "a string")?;
    text.map(|text| parse(&text).map_err(|rule| invalid(name, format!("{text:?} {rule}"))))
        .transpose()
}

fn list<T>(spec: &Value, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, Error> {
    let texts: Vec<String> = field(spec, name, "a list of strings")?.unwrap_or_default();
    if texts.len() > MAX_ITEMS {
        return Err(invalid(name, format!("must have at most {MAX_ITEMS} items")));
    }
    texts
        .iter()
        .map(|text| parse(text).map_err(|rule| invalid(name, format!("{text:?} {rule}"))))
        .collect()
}

fn proxy_version(text: &str) -> Result<String, String> {
    match text.to_ascii_uppercase() {
        version if version == "V1" || version == "V2" => Ok(version),
        _ => Err("must be V1 or V2".to_owned()),
    }
}

fn not_empty(text: &str) -> Result<String, String> {
    (!text.is_empty())
        .then(|| text.to_owned())
        .ok_or_else(|| "must not be empty".to_owned())
}

fn duration(text: &str) -> Result<String, String> {
    let length = guideway_resources::duration::parse(text).filter(|length| !length.is_zero());
    let rule = "must be a duration above zero, such as 30s, 10m or 1h30m";
    length.map(|_| text.to_owned()).ok_or_else(|| rule.to_owned())
}

/// An RFC 1123 label, which is valid as a name, a label value and a path segment.
///
/// # Errors
/// The rule that the text breaks.
pub fn dns_label(text: &str) -> Result<String, String> {
    let is_valid = (1..=63).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && !text.starts_with('-')
        && !text.ends_with('-');
    let rule = "must be 1 to 63 lower-case letters, digits and '-', with a letter or digit at both ends";
    is_valid.then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}
