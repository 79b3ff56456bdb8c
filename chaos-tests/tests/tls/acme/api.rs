//! The API presents the operator's certificate for its name, and the cluster's for every other.

use std::net::SocketAddr;

use guideway_chaos_tests::{Cluster, manifest, program, wait};
use serde_json::json;

use super::{certificate, issued_after, pebble_for, request_renewal, wait_served};

#[test]
fn the_api_gets_a_certificate_for_its_floating_address() {
    let cluster = Cluster::start_single();
    let (api, pebble) = (cluster.api(0), pebble_for(&cluster));
    let (name, floating) = ("lb.example.test", cluster.addresses().endpoint(3));
    pebble.named.update(&format!("update add {name} 1 A {floating}"));
    let pool = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "IPAddressPool", "metadata": {"name": "public"},
        "spec": {
            "addresses": [floating], "announce": "None", "apiAddress": floating,
            "apiCertificate": {"hostname": name, "namespace": manifest::NAMESPACE, "secretName": "lb-tls"},
        },
    });
    let ordered = certificate("lb", "http", &[name]);
    let issuer = pebble.issuer("http", &json!({"type": "HTTP-01", "port": pebble.http_port}));
    api.apply_all(&[pool, issuer, ordered.clone()]);

    let api_port: u16 = (cluster.node(0).api.rsplit(':').next())
        .and_then(|port| port.parse().ok())
        .expect("a port");
    let listener = SocketAddr::from((floating, api_port));
    let first = issued_after(&api, &ordered, "");
    wait_served(&pebble, listener, name, &first);
    request_renewal(&api, &ordered);
    wait_served(&pebble, listener, name, &issued_after(&api, &ordered, &first));

    let is_ordered_one = |name: &str| {
        let mut client = program::command("openssl");
        client.args(["s_client", "-connect", &listener.to_string(), "-servername", name]);
        program::run(&mut client).expect("a handshake").contains("Pebble")
    };
    assert_eq!(
        ["LB.example.test", "other.example.test"].map(is_ordered_one),
        [true, false]
    );
    api.delete(&ordered);
    api.delete(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "lb-tls", "namespace": manifest::NAMESPACE}}));
    wait::until_equal("the cluster's certificate", &false, || is_ordered_one(name));
}
