//! Manifests as JSON, shaped as a Kubernetes user writes them.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::namespace;

/// The namespace every test works in unless it says otherwise.
pub const NAMESPACE: &str = "default";

/// A Gateway with TCP listeners `(name, port)` on each node's own address.
pub fn gateway(name: &str, listeners: &[(&str, u16)]) -> Value {
    let listeners: Vec<Value> = listeners
        .iter()
        .map(|(name, port)| json!({"name": name, "port": port, "protocol": "TCP"}))
        .collect();
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": {"gatewayClassName": "guideway", "listeners": listeners},
    })
}

/// A TCPRoute on listener `section` of `gateway`, with weighted Services `(name, port, weight)`.
pub fn tcp_route(name: &str, gateway: &str, section: &str, services: &[(&str, u16, u32)]) -> Value {
    let refs: Vec<Value> = services
        .iter()
        .map(|(name, port, weight)| json!({"name": name, "port": port, "weight": weight}))
        .collect();
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "TCPRoute",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": {
            "parentRefs": [{"name": gateway, "sectionName": section}],
            "rules": [{"backendRefs": refs}],
        },
    })
}

/// A Service with one port, called `main`.
pub fn service(name: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": {"ports": [{"name": "main", "port": port, "protocol": "TCP"}]},
    })
}

/// A ConfigMap with one value.
pub fn config_map(name: &str, value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": namespace::current()},
        "data": {"value": value},
    })
}

/// A TLS Secret with a certificate and its key, both in PEM.
pub fn tls_secret(name: &str, certificate: &str, key: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": name, "namespace": namespace::current()},
        "stringData": {"tls.crt": certificate, "tls.key": key},
    })
}

/// An EndpointSlice of `service` with ready endpoints; all of them must serve on the port of the first.
pub fn slice(name: &str, service: &str, endpoints: &[SocketAddr]) -> Value {
    let port = endpoints.first().map_or(1, SocketAddr::port);
    assert!(
        endpoints.iter().all(|endpoint| endpoint.port() == port),
        "a slice has one port for all its endpoints: {endpoints:?}"
    );
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|endpoint| json!({"addresses": [endpoint.ip()], "conditions": {"ready": true}}))
        .collect();
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": namespace::current(), "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [{"name": "main", "port": port, "protocol": "TCP"}],
        "endpoints": endpoints,
    })
}

/// A Service and a slice of its own for each endpoint, since a slice has one port for all its endpoints.
pub fn service_with(name: &str, port: u16, endpoints: &[SocketAddr]) -> Vec<Value> {
    let slices = endpoints
        .iter()
        .map(|endpoint| slice(&slice_name(name, *endpoint), name, &[*endpoint]));
    std::iter::once(service(name, port)).chain(slices).collect()
}

/// The name [`service_with`] gives the slice of one endpoint.
pub fn slice_name(service: &str, endpoint: SocketAddr) -> String {
    format!("{service}-{}", endpoint.to_string().replace([':', '.'], "-"))
}

/// A `guideway.dev` Backend with endpoints of weight 1.
pub fn backend(name: &str, endpoints: &[SocketAddr]) -> Value {
    weighted_backend(name, endpoints.iter().map(|endpoint| (*endpoint, 1)))
}

/// A `guideway.dev` Backend whose endpoints have weights.
pub fn weighted_backend(name: &str, endpoints: impl IntoIterator<Item = (SocketAddr, u32)>) -> Value {
    let endpoints: Vec<Value> = endpoints
        .into_iter()
        .map(|(endpoint, weight)| json!({"ip": endpoint.ip().to_string(), "port": endpoint.port(), "weight": weight}))
        .collect();
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Backend",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": {"endpoints": endpoints},
    })
}

/// A TCPRoute on listener `section` of `gateway` to one Backend.
pub fn tcp_route_to_backend(name: &str, gateway: &str, section: &str, backend: &str) -> Value {
    let mut route = tcp_route(name, gateway, section, &[]);
    route["spec"]["rules"][0]["backendRefs"] = json!([{"group": "guideway.dev", "kind": "Backend", "name": backend}]);
    route
}

/// A Gateway with these listeners, as `spec.listeners` has them.
pub fn gateway_with(name: &str, listeners: Value) -> Value {
    let mut gateway = gateway(name, &[]);
    gateway["spec"]["listeners"] = listeners;
    gateway
}

/// A route of any kind on listener `section` of `gateway` to one Backend.
pub fn route_to_backend(kind: &str, name: &str, gateway: &str, section: &str, backend: &str) -> Value {
    let mut route = tcp_route_to_backend(name, gateway, section, backend);
    route["kind"] = kind.into();
    route
}

/// A BackendTrafficPolicy for one route, with these fields beside its target.
pub fn backend_traffic_policy(name: &str, route_kind: &str, route: &str, mut fields: Value) -> Value {
    fields["targetRefs"] = json!([{"group": "gateway.networking.k8s.io", "kind": route_kind, "name": route}]);
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "BackendTrafficPolicy",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": fields,
    })
}

/// A ClientTrafficPolicy for one listener of a Gateway, with these fields beside its target.
pub fn client_traffic_policy(gateway: &str, listener: &str, mut fields: Value) -> Value {
    fields["targetRefs"] = json!([{
        "group": "gateway.networking.k8s.io", "kind": "Gateway", "name": gateway, "sectionName": listener,
    }]);
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy",
        "metadata": {"name": listener, "namespace": namespace::current()},
        "spec": fields,
    })
}

/// A Drain of one endpoint, without a deadline.
pub fn drain(name: &str, endpoint: SocketAddr) -> Value {
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": name},
        "spec": {"target": {"endpoint": {"ip": endpoint.ip().to_string(), "port": endpoint.port()}}},
    })
}

/// A Ban with this spec.
pub fn ban(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Ban", "metadata": {"name": name}, "spec": spec})
}

/// A Namespace.
pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

/// Objects as the documents of one YAML stream.
pub fn stream(objects: &[Value]) -> String {
    objects.iter().map(|object| format!("---\n{object}\n")).collect()
}

/// An IPAddressPool with these addresses and other fields of its spec.
pub fn address_pool(name: &str, addresses: &[String], mut fields: Value) -> Value {
    fields["addresses"] = json!(addresses);
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "IPAddressPool", "metadata": {"name": name}, "spec": fields})
}

/// Names the FloatingAddress of an address, to read it.
pub fn floating_address(address: std::net::IpAddr) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "FloatingAddress", "metadata": {"name": address}})
}

/// A Drain of a node, with the node's name.
pub fn node_drain(node: &str) -> Value {
    let spec = json!({"target": {"node": {"name": node}}});
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": node}, "spec": spec})
}

/// A listener that terminates TLS with the certificate of a Secret.
pub fn terminating_listener(name: &str, port: u16, secret: &str) -> Value {
    json!({"name": name, "protocol": "TLS", "port": port, "tls": {"mode": "Terminate", "certificateRefs": [{"name": secret}]}})
}

/// A BackendTLSPolicy for the Service `name` that trusts the ConfigMap `ca`.
pub fn backend_tls_policy(name: &str, hostname: &str, ca: &str) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "BackendTLSPolicy",
        "metadata": {"name": name, "namespace": namespace::current()},
        "spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": name}],
            "validation": {"hostname": hostname, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": ca}]},
        },
    })
}

/// A Secret that health checks may send.
pub fn check_secret(name: &str, values: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace::current()},
        "type": "guideway.dev/health-check", "stringData": values,
    })
}

/// An ExposurePolicy that lets a namespace's editors name any endpoint, as those on loopback need.
pub fn any_endpoint_policy(namespace: &str) -> Value {
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy", "metadata": {"name": "any-endpoint", "namespace": namespace},
        "spec": {"endpointAddresses": ["0.0.0.0/0", "::/0"], "allowNodeEndpoints": true},
    })
}
