//! Builds the manifests of each kind.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
pub(crate) const GUIDEWAY_API: &str = "guideway.dev/v1alpha1";

/// The protocol of a listener, which determines the kind of its routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Tls,
}

impl Protocol {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Tls => "TLS",
        }
    }

    pub(crate) fn route_kind(self) -> String {
        format!("{}Route", self.name())
    }
}

/// An entry of a Gateway's `spec.listeners`. A TLS listener passes TLS through.
pub(crate) fn listener(name: &str, protocol: Protocol, port: u16) -> Value {
    let mut listener = json!({ "name": name, "protocol": protocol.name(), "port": port });
    if protocol == Protocol::Tls {
        listener["tls"] = json!({ "mode": "Passthrough" });
    }
    listener
}

/// An entry of a Gateway's `spec.addresses`: an IP address, or else the name of an IPAddressPool.
pub(crate) fn address(text: &str) -> Value {
    match text.parse::<IpAddr>() {
        Ok(ip) => json!({ "type": "IPAddress", "value": ip }),
        Err(_) => json!({ "type": "NamedAddress", "value": text }),
    }
}

/// An entry of a Backend's `spec.endpoints`, from `IP:PORT`, `[IPV6]:PORT` or `HOSTNAME:PORT`.
pub(crate) fn endpoint(text: &str) -> Option<Value> {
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
pub(crate) fn gateway(metadata: &Value, addresses: &[Value], listeners: &[Value]) -> Value {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if !addresses.is_empty() {
        spec["addresses"] = json!(addresses);
    }
    spec["listeners"] = json!(listeners);
    object(GATEWAY_API, "Gateway", metadata, &spec)
}

/// A route from a Gateway to a Backend of its namespace. Only a TLSRoute has hostnames.
pub(crate) fn route(metadata: &Value, protocol: Protocol, gateway: &str, hostnames: &[String], backend: &str) -> Value {
    let mut spec = json!({ "parentRefs": [{ "name": gateway }] });
    if !hostnames.is_empty() {
        spec["hostnames"] = json!(hostnames);
    }
    spec["rules"] = json!([{ "backendRefs": [{ "group": "guideway.dev", "kind": "Backend", "name": backend }] }]);
    object(GATEWAY_API, &protocol.route_kind(), metadata, &spec)
}

pub(crate) fn backend(metadata: &Value, endpoints: &[Value], health_check: Option<Value>) -> Value {
    let mut spec = json!({ "endpoints": endpoints });
    if let Some(health_check) = health_check {
        spec["healthCheck"] = health_check;
    }
    object(GUIDEWAY_API, "Backend", metadata, &spec)
}

/// A BackendTrafficPolicy for a route, without settings; the caller adds them to `spec`.
pub(crate) fn backend_traffic_policy(metadata: &Value, protocol: Protocol, route: &str) -> Value {
    let spec = json!({ "targetRefs": [{ "group": GATEWAY_GROUP, "kind": protocol.route_kind(), "name": route }] });
    object(GUIDEWAY_API, "BackendTrafficPolicy", metadata, &spec)
}

/// A ClientTrafficPolicy for a Gateway, without settings.
pub(crate) fn client_traffic_policy(metadata: &Value, gateway: &str) -> Value {
    let spec = json!({ "targetRefs": [{ "group": GATEWAY_GROUP, "kind": "Gateway", "name": gateway }] });
    object(GUIDEWAY_API, "ClientTrafficPolicy", metadata, &spec)
}

pub(crate) fn object(api_version: &str, kind: &str, metadata: &Value, spec: &Value) -> Value {
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec })
}

/// `gateway/db`
pub(crate) fn reference(object: &Value) -> String {
    let kind = object["kind"].as_str().unwrap_or_default().to_lowercase();
    format!("{kind}/{}", object["metadata"]["name"].as_str().unwrap_or_default())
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
}
