//! The kinds, fields and cluster state that level 7 added.
//!
//! The data is opened outside network namespaces, so the pool announces nothing, the forwarding policy has no route, and the
//! Kubernetes source has no kubeconfig.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::member::Member;
use crate::{credentials, manifest, wait};

/// Creates the objects and a multi-use join token, and rotates the cluster's keys.
pub(super) fn configure(node: &Member, endpoint: SocketAddr) {
    node.api().apply_together(&kinds(endpoint));
    node.api().apply_together(&fields(endpoint));
    node.guideway(&["cluster", "rotate-keys"]).expect("new keys");
    wait::until("a kubeconfig with the new CA", || {
        credentials::show(
            &node.data_dir().join("admin.kubeconfig"),
            &format!("{}:7443", node.address()),
        );
        node.api().nodes()
    });
    node.guideway(&["invite", "--nodes", "2"]).expect("a join token");
}

fn kinds(endpoint: SocketAddr) -> Vec<Value> {
    let pool = json!({"announce": "None", "autoAssign": false});
    let mut service = manifest::service("balanced", 15_082);
    (service["spec"]["type"], service["spec"]["loadBalancerIP"]) = (json!("LoadBalancer"), json!("192.0.2.100"));
    vec![
        manifest::address_pool("public", &["192.0.2.100-192.0.2.109".to_owned()], pool),
        service,
        json!({
            "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "balanced", "namespace": manifest::NAMESPACE},
            "subsets": [{"addresses": [{"ip": endpoint.ip()}], "ports": [{"port": endpoint.port()}]}],
        }),
        json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team", "namespace": "shop"},
            "spec": {"hard": {"services.loadbalancers": "2", "guideway.dev/bytes": "10Mi"}},
        }),
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ExposurePolicy",
            "metadata": {"name": "team", "namespace": "shop"},
            "spec": {"ports": [443, "8000-8999"], "addresses": ["192.0.2.96/28"], "hostnames": ["*.shop.test"]},
        }),
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "KubernetesSource", "metadata": {"name": "east"},
            "spec": {"kubeconfigSecretRef": {"namespace": "shop", "name": "missing"}, "namespaces": ["shop"]},
        }),
    ]
}

fn fields(endpoint: SocketAddr) -> Vec<Value> {
    let mut standby = manifest::backend("standby", &[endpoint, SocketAddr::new(endpoint.ip(), 1)]);
    standby["spec"]["endpoints"][1]["backup"] = json!(true);
    standby["spec"]["standby"] = json!({"mode": "First", "failback": "Close"});
    let policy = |name, fields| manifest::backend_traffic_policy(name, "TCPRoute", name, fields);
    let tls = json!({"tls": {"alpnProtocols": ["postgresql"], "startTLS": "PostgreSQL"}});
    vec![
        standby,
        manifest::gateway("range", &[("range", 15_090)]),
        manifest::route_to_backend("TCPRoute", "range", "range", "range", "standby"),
        manifest::client_traffic_policy("range", "range", json!({"portRange": {"start": 15_090, "end": 15_093}})),
        manifest::client_traffic_policy("edge", "tls", tls),
        policy("range", json!({"loadBalancer": {"type": "LeastConnections"}})),
        policy("unattached", json!({"forwarding": {"mode": "NAT"}})),
    ]
}
