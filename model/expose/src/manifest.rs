//! Builds the manifests of each kind.

use std::net::IpAddr;

use guideway_resources::Object;
use guideway_resources::resource::{BackendEndpoint, BackendSpec};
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
fn address(text: &str) -> Value {
    match text.parse::<IpAddr>() {
        Ok(ip) => json!({ "type": "IPAddress", "value": ip }),
        Err(_) => json!({ "type": "NamedAddress", "value": text }),
    }
}

/// A Gateway of Guideway's class. Without addresses it gets the default ones.
pub(crate) fn gateway(metadata: &Value, addresses: Option<Vec<String>>, listeners: &[Value]) -> Value {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if let Some(addresses) = addresses {
        spec["addresses"] = addresses.iter().map(|text| address(text)).collect();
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

pub(crate) fn backend(metadata: &Value, endpoints: Vec<BackendEndpoint>, health_check: Option<Value>) -> Value {
    let spec = BackendSpec {
        endpoints,
        ..BackendSpec::default()
    };
    let mut spec = spec.to_manifest();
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

/// Whether a manifest has the kind and the name of a stored object.
pub(crate) fn is_for(manifest: &Value, object: &Object) -> bool {
    manifest["kind"] == object.kind().info().name && manifest["metadata"]["name"] == object.meta().name
}

/// Identifies a stored object, for a deletion.
pub fn identity(object: &Object) -> Value {
    let metadata = json!({"name": object.meta().name, "namespace": object.meta().namespace});
    let info = object.kind().info();
    json!({"apiVersion": info.api_version(), "kind": info.name, "metadata": metadata})
}

/// `gateway/db`
pub(crate) fn reference(object: &Object) -> String {
    format!("{}/{}", object.kind().info().name.to_lowercase(), object.meta().name)
}
