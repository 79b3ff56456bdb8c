//! Builds the pieces of the parts' manifests.

use std::net::IpAddr;

use guideway_resources::Kind;
use guideway_resources::resource::Listener;
use serde_json::{Value, json};

use crate::listeners::Slot;

/// The protocol of a service, which determines the kind of its routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    pub(crate) fn route_kind(self) -> Kind {
        match self {
            Protocol::Tcp => Kind::TcpRoute,
            Protocol::Udp => Kind::UdpRoute,
            Protocol::Tls => Kind::TlsRoute,
        }
    }
}

/// An entry of a Gateway's `spec.listeners`. A TLS listener terminates TLS if there is a Secret, and QUIC always passes through.
pub(crate) fn listener(slot: &Slot, secret: Option<&str>) -> Value {
    let mut listener = json!({ "name": slot.name, "protocol": slot.protocol, "port": slot.port });
    match (slot.protocol, secret) {
        ("TLS", Some(secret)) => {
            listener["tls"] = json!({ "mode": "Terminate", "certificateRefs": [{ "name": secret }] });
        }
        ("TLS" | Listener::QUIC, _) => listener["tls"] = json!({ "mode": "Passthrough" }),
        _ => {}
    }
    if let Some(hostname) = &slot.hostname {
        listener["hostname"] = json!(hostname);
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

/// `spec` of a Gateway of Guideway's class. Without addresses it gets the default ones.
pub(crate) fn gateway(addresses: &[String], listeners: Value) -> Value {
    let mut spec = json!({ "gatewayClassName": "guideway" });
    if !addresses.is_empty() {
        spec["addresses"] = addresses.iter().map(|text| address(text)).collect();
    }
    spec["listeners"] = listeners;
    spec
}

/// `spec` of a route from a service's Gateway to its Backend. Only a TLSRoute has hostnames.
pub(crate) fn route(service: &str, hostnames: &[String]) -> Value {
    let mut spec = json!({ "parentRefs": [{ "name": service }] });
    if !hostnames.is_empty() {
        spec["hostnames"] = json!(hostnames);
    }
    spec["rules"] = json!([{ "backendRefs": [target(Kind::Backend, service)] }]);
    spec
}

/// A reference to an object of the same namespace.
pub(crate) fn target(kind: Kind, name: &str) -> Value {
    let info = kind.info();
    json!({ "group": info.group, "kind": info.name, "name": name })
}

pub(crate) fn object(kind: Kind, metadata: Value, spec: Value) -> Value {
    let info = kind.info();
    // Only the older version of a TLSRoute can take all names of its listeners.
    let version = match kind {
        Kind::TlsRoute if spec.get("hostnames").is_none() => "v1alpha2",
        _ => info.version,
    };
    let mut object = json!({ "apiVersion": info.api_version_as(version), "kind": info.name });
    object["metadata"] = metadata;
    object["spec"] = spec;
    object
}
