//! Builds manifests, and prints them as YAML.

use std::net::{IpAddr, SocketAddr};

use guideway_system::text::percent::encoded;
use guideway_system::text::terminal;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const GUIDEWAY_API: &str = "guideway.dev/v1alpha1";

/// A value could not be written as YAML.
#[derive(Debug, thiserror::Error)]
#[error("cannot encode the output as YAML: {0}")]
pub(super) struct YamlError(String);

/// One YAML document for each object.
pub(super) fn yaml(objects: &[Value]) -> Result<String, YamlError> {
    let documents = Vec::from_iter(objects.iter().map(Printable));
    serde_saphyr::to_string_multiple(&documents).map_err(|error| YamlError(error.to_string()))
}

/// Puts the strings whose characters are escaped on standard output in double quotes, where YAML reads the escapes back.
struct Printable<'a>(&'a Value);

impl Serialize for Printable<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::String(text) if terminal::lines(text) != text.as_str() => {
                serde_saphyr::DoubleQuoted(text).serialize(serializer)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(Printable)),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, Printable(value))))
            }
            other => other.serialize(serializer),
        }
    }
}

/// The protocol of a listener, which determines the kind of its routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
    Tls,
}

impl Protocol {
    pub(super) fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Tls => "TLS",
        }
    }

    pub(super) fn route_kind(self) -> String {
        format!("{}Route", self.name())
    }
}

/// An entry of a Gateway's `spec.listeners`. A TLS listener passes TLS through.
pub(super) fn listener(name: &str, protocol: Protocol, port: u16) -> Value {
    let mut listener = json!({ "name": name, "protocol": protocol.name(), "port": port });
    if protocol == Protocol::Tls {
        listener["tls"] = json!({ "mode": "Passthrough" });
    }
    listener
}

/// An entry of a Gateway's `spec.addresses`: an IP address, or else the name of an IPAddressPool.
pub(super) fn address(text: &str) -> Value {
    match text.parse::<IpAddr>() {
        Ok(ip) => json!({ "type": "IPAddress", "value": ip }),
        Err(_) => json!({ "type": "NamedAddress", "value": text }),
    }
}

/// An entry of a Backend's `spec.endpoints`, from `IP:PORT`, `[IPV6]:PORT` or `HOSTNAME:PORT`.
pub(super) fn endpoint(text: &str) -> Option<Value> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return (address.port() > 0).then(|| json!({ "ip": address.ip(), "port": address.port() }));
    }
    let (host, port) = text.split_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    // Digits and dots alone are a mistyped IPv4 address.
    let is_hostname = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        && host.chars().any(|c| c.is_ascii_alphabetic());
    is_hostname.then(|| json!({ "hostname": host, "port": port }))
}

/// A Gateway of Guideway's class. Without addresses it gets the default ones.
pub(super) fn gateway(metadata: &Value, addresses: &[Value], listeners: &[Value]) -> Value {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if !addresses.is_empty() {
        spec["addresses"] = json!(addresses);
    }
    spec["listeners"] = json!(listeners);
    object(GATEWAY_API, "Gateway", metadata, &spec)
}

/// A route from a Gateway to a Backend of its namespace. Only a TLSRoute has hostnames.
pub(super) fn route(metadata: &Value, protocol: Protocol, gateway: &str, hostnames: &[String], backend: &str) -> Value {
    let mut spec = json!({ "parentRefs": [{ "name": gateway }] });
    if !hostnames.is_empty() {
        spec["hostnames"] = json!(hostnames);
    }
    spec["rules"] = json!([{ "backendRefs": [{ "group": "guideway.dev", "kind": "Backend", "name": backend }] }]);
    object(GATEWAY_API, &protocol.route_kind(), metadata, &spec)
}

pub(super) fn backend(metadata: &Value, endpoints: &[Value], health_check: Option<Value>) -> Value {
    let mut spec = json!({ "endpoints": endpoints });
    if let Some(health_check) = health_check {
        spec["healthCheck"] = health_check;
    }
    object(GUIDEWAY_API, "Backend", metadata, &spec)
}

/// A BackendTrafficPolicy for a route, without settings; the caller adds them to `spec`.
pub(super) fn backend_traffic_policy(metadata: &Value, protocol: Protocol, route: &str) -> Value {
    let spec = json!({ "targetRefs": [{ "group": GATEWAY_GROUP, "kind": protocol.route_kind(), "name": route }] });
    object(GUIDEWAY_API, "BackendTrafficPolicy", metadata, &spec)
}

pub(super) fn object(api_version: &str, kind: &str, metadata: &Value, spec: &Value) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec })
}

/// Identifies the object with this metadata, for a deletion.
pub(super) fn reference(api_version: &str, kind: &str, metadata: &Value) -> Value {
    let mut names = json!({ "name": metadata["name"] });
    if let Some(namespace) = metadata.get("namespace") {
        names["namespace"] = namespace.clone();
    }
    json!({ "apiVersion": api_version, "kind": kind, "metadata": names })
}

/// The API path of an object whose kind has a regular plural.
pub(super) fn path(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let kind = text(&object["kind"]).to_lowercase().replace("policy", "policie");
    let (version, name) = (text(&object["apiVersion"]), encoded(&text(&object["metadata"]["name"])));
    let root = if version.contains('/') { "apis" } else { "api" };
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/{root}/{version}/namespaces/{namespace}/{kind}s/{name}"),
        None => format!("/{root}/{version}/{kind}s/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_needs_host_and_port() {
        assert_eq!(endpoint("10.0.0.1:80"), Some(json!({"ip": "10.0.0.1", "port": 80})));
        assert_eq!(endpoint("[::1]:80"), Some(json!({"ip": "::1", "port": 80})));
        assert_eq!(endpoint("db.lan:80"), Some(json!({"hostname": "db.lan", "port": 80})));
        for wrong in [
            "",
            "db",
            ":80",
            "db:0",
            "db:65536",
            "10.0.0.1:0",
            "10.0.0.256:80",
            "fe::1:80",
            "a b:80",
        ] {
            assert_eq!(endpoint(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn yaml_round_trips() {
        let strings = [
            "no",
            "123",
            "1e3",
            "null",
            "",
            "*.example",
            "::1",
            "a: b # c",
            "two\nlines\n",
            "a\u{202e}b",
            "two\n\u{2066}lines \\u202e\u{2028}\u{9b}\n",
        ];
        let metadata = json!({ "name": "db", "labels": { "a": "true" } });
        let objects = [
            backend(
                &metadata,
                &[json!({"ip": "::1", "port": 80})],
                Some(json!({"passive": {}})),
            ),
            route(&metadata, Protocol::Tls, "db", &strings.map(str::to_owned), "db"),
            gateway(&metadata, &[address("public")], &[listener("tls", Protocol::Tls, 443)]),
        ];
        let text = terminal::lines(&yaml(&objects).expect("YAML")).into_owned();
        let read: Vec<Value> = serde_saphyr::from_multiple(&text).expect(&text);
        assert_eq!(read, objects, "{text}");
    }
}
