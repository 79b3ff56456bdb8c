//! The objects for `--traffic`: a Gateway with four listeners, a route per traffic pattern, and their Backends.

use serde_json::{Value, json};

use super::secure::NAMES;
use super::servers::Servers;
use super::{QUEUE_PORT, SECURE_PORT, TELEMETRY_PORT, WEB_PORT};

const NAMESPACE: &str = "shop";
/// Name of the Gateway.
const GATEWAY: &str = "edge";

/// Path of the collection and the object, in the order in which they are applied: the Gateway last, so that no listener
/// accepts a session for which there is no route.
pub(crate) fn all(servers: &Servers) -> Vec<(String, Value)> {
    let mut all = vec![(
        "/api/v1/namespaces".to_owned(),
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}),
    )];
    for (name, addresses) in &servers.backends {
        let endpoints: Vec<Value> = addresses
            .iter()
            .map(|address| json!({"ip": address.ip(), "port": address.port()}))
            .collect();
        let mut spec = json!({ "endpoints": endpoints });
        if name.starts_with("web") {
            spec["healthCheck"] = json!({ "active": { "type": "TCP" } });
        }
        all.push(own("Backend", "backends", name, spec));
    }
    let stable_and_canary = json!([reference("web-stable", 90), reference("web-canary", 10)]);
    all.push(route("TCPRoute", "web", "web", None, stable_and_canary));
    all.push(route(
        "TCPRoute",
        "queue",
        "queue",
        None,
        json!([reference("queue", 1)]),
    ));
    let telemetry = json!([reference("telemetry", 1)]);
    all.push(route("UDPRoute", "telemetry", "telemetry", None, telemetry));
    for (name, host) in ["orders", "mail"].into_iter().zip(NAMES) {
        all.push(route(
            "TLSRoute",
            name,
            "secure",
            Some(host),
            json!([reference(name, 1)]),
        ));
    }
    let listeners = json!([
        {"name": "web", "protocol": "TCP", "port": WEB_PORT},
        {"name": "queue", "protocol": "TCP", "port": QUEUE_PORT},
        {"name": "telemetry", "protocol": "UDP", "port": TELEMETRY_PORT},
        {"name": "secure", "protocol": "TLS", "port": SECURE_PORT, "tls": {"mode": "Passthrough"}},
    ]);
    let gateway = json!({"gatewayClassName": "guideway", "listeners": listeners});
    all.push(standard("Gateway", "gateways", GATEWAY, gateway));
    all
}

fn route(kind: &str, name: &str, listener: &str, host: Option<&str>, references: Value) -> (String, Value) {
    let mut spec = json!({
        "parentRefs": [{"name": GATEWAY, "sectionName": listener}],
        "rules": [{ "backendRefs": references }],
    });
    if let Some(host) = host {
        spec["hostnames"] = json!([host]);
    }
    standard(kind, &format!("{}s", kind.to_lowercase()), name, spec)
}

fn reference(backend: &str, weight: u32) -> Value {
    json!({"group": "guideway.dev", "kind": "Backend", "name": backend, "weight": weight})
}

fn standard(kind: &str, plural: &str, name: &str, spec: Value) -> (String, Value) {
    object("gateway.networking.k8s.io/v1", (kind, plural, name), spec)
}

fn own(kind: &str, plural: &str, name: &str, spec: Value) -> (String, Value) {
    object("guideway.dev/v1alpha1", (kind, plural, name), spec)
}

fn object(version: &str, (kind, plural, name): (&str, &str, &str), spec: Value) -> (String, Value) {
    (
        format!("/apis/{version}/namespaces/{NAMESPACE}/{plural}"),
        json!({
            "apiVersion": version,
            "kind": kind,
            "metadata": {"name": name, "namespace": NAMESPACE},
            "spec": spec,
        }),
    )
}
