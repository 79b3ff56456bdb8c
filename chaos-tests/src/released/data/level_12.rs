//! Stored ExposedServices: their addresses, the sites of two namespaces, and what users have added around their parts.
//!
//! The pools announce nothing, and no service has an active health check, so that no node contacts a server.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::level_8::object;
use super::level_11::{apply_file, expose, writes_parts};
use crate::kubectl::Kubectl;
use crate::manifest;
use crate::member::Member;

/// The address that the sites of both teams share.
const SITES: &str = "192.0.2.140";

/// Creates the objects.
pub(super) fn configure(node: &Member, endpoints: [SocketAddr; 2]) {
    node.api().apply_all(&teams());
    with_addresses(node, endpoints);
    sites(node, endpoints);
    with_new_fields(node, endpoints[0]);
    node.api().apply_all(&role_on_parts());
    if writes_parts(node) {
        let kubectl = Kubectl::new(&node.kubeconfig());
        kubectl.must(&[
            "label",
            "--namespace=red",
            "clienttrafficpolicy",
            "admin",
            "audited=yes",
        ]);
    }
}

/// Opens a restricted service until a deadline, which has passed whenever a test opens the data. Returns the revision's number.
pub(super) fn change_without_confirming(node: &Member) -> usize {
    let path = "/apis/guideway.dev/v1alpha1/namespaces/red/exposedservices/production?confirmWithin=20s";
    let body = json!({"spec": {"allow": ["any"]}}).to_string();
    let response = node
        .api()
        .send_as("PATCH", path, "application/merge-patch+json", body.as_bytes());
    let response = response.expect("a response");
    assert!(response.is_success(), "{}", response.text());
    let revisions = super::revisions(&node.api());
    let numbers = revisions
        .iter()
        .filter_map(|revision| revision.split(' ').next()?.parse().ok());
    numbers.max().expect("a revision")
}

fn teams() -> Vec<Value> {
    let mut objects = Vec::from(["red", "blue"].map(manifest::namespace));
    for namespace in &mut objects {
        namespace["metadata"]["labels"] = json!({"team": "yes"});
    }
    let ranges = ["192.0.2.130-192.0.2.149", "2001:db8:12::1-2001:db8:12::20"].map(str::to_owned);
    let fields = json!({"announce": "None", "namespaceSelector": {"matchLabels": {"team": "yes"}}});
    objects.push(manifest::address_pool("teams", &ranges, fields));
    objects
}

/// The order of their creation, which gave them their addresses, is not that of their names.
fn with_addresses(node: &Member, [first, second]: [SocketAddr; 2]) {
    expose(node, &format!("staging -n red --port 15121 --to {first} --no-wait"));
    let restricted = "--allow 198.51.100.0/24 --no-wait";
    expose(
        node,
        &format!("production -n red --port 15121 --to {second} {restricted}"),
    );
    expose(node, &format!("dns-tcp -n blue --port 15122 --to {first} --no-wait"));
    expose(
        node,
        &format!("dns-udp -n blue --port 15122 --udp --to {first} --no-wait"),
    );
    for (name, address) in [("by-pool", "teams"), ("by-address", "192.0.2.149")] {
        expose(
            node,
            &format!("{name} -n blue --address {address} --port 15123 --to {first} --no-wait"),
        );
    }
}

/// `admin` is restricted and shares its server with `shop`. The name of `wiki` belongs to the other team on the plain HTTP port.
fn sites(node: &Member, [first, second]: [SocketAddr; 2]) {
    let site = |team: &str, name: &str, hostname: &str, port: u16, server: SocketAddr| {
        let mut site = object(
            "ExposedService",
            name,
            json!({
                "ports": [port], "httpPorts": if port == 15_180 { vec![port] } else { vec![] }, "hostnames": [hostname],
                "addresses": [SITES], "endpoints": [server], "check": "none",
            }),
        );
        site["metadata"]["namespace"] = team.into();
        site
    };
    let mut admin = site("red", "admin", "admin.red.test", 15_143, first);
    admin["spec"]["allow"] = json!(["198.51.100.0/24"]);
    let services = [
        site("red", "shop", "shop.red.test", 15_143, first),
        admin,
        site("red", "wiki", "wiki.red.test", 15_143, second),
        site("blue", "blog", "blog.blue.test", 15_143, second),
        site("blue", "wiki", "wiki.red.test", 15_180, second),
    ];
    apply_file(node, &services);
    expose(
        node,
        &format!("joined -n blue --port 15143 --sni joined.blue.test --to {second} --no-wait"),
    );
}

fn with_new_fields(node: &Member, endpoint: SocketAddr) {
    let authority = json!({"group": "", "kind": "ConfigMap", "name": "ca"});
    let mut service = object(
        "ExposedService",
        "new-fields",
        json!({
            "ports": [15_124], "endpoints": [endpoint], "check": "none", "deny": ["203.0.113.0/24"],
            "backend": {"endpoints": [{"ip": endpoint.ip(), "port": endpoint.port(), "maxConnections": 40}]},
            "backendTLS": {"validation": {"hostname": "shop.test", "caCertificateRefs": [authority]}},
        }),
    );
    service["metadata"]["labels"] = json!({"tier": "edge"});
    service["metadata"]["annotations"] = json!({"shop.test/owner": "platform"});
    apply_file(node, &[service]);
}

/// A Role that lets its user change services only because it may write their parts.
fn role_on_parts() -> [Value; 2] {
    let group = "rbac.authorization.k8s.io";
    let (version, metadata) = (format!("{group}/v1"), json!({"name": "parts", "namespace": "red"}));
    let verbs = ["get", "list", "create", "update", "patch", "delete"];
    let rules = json!([
        {"apiGroups": ["gateway.networking.k8s.io"], "resources": ["gateways", "tcproutes", "tlsroutes"], "verbs": verbs},
        {"apiGroups": ["guideway.dev"], "resources": ["backends", "clienttrafficpolicies"], "verbs": verbs},
    ]);
    [
        json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": rules}),
        json!({
            "apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
            "roleRef": {"apiGroup": group, "kind": "Role", "name": "parts"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "red-deployer"}],
        }),
    ]
}
