//! A mirrored ExternalName Service carries traffic, and its health check reads a mirrored Secret.

use guideway_chaos_tests::kubernetes::{Site, unused_port};
use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Endpoint, healths, manifest};
use serde_json::json;

use super::NODES;

#[test]
fn an_external_name_is_resolved_and_checked_with_a_secret() {
    let site = Site::connected();
    let (endpoint, port) = (Endpoint::start("outside", site.address(10)), unused_port());
    let address = endpoint.address();
    let mut service = manifest::service("outside", address.port());
    // An address resolves to itself, so the test needs no name server.
    service["spec"] =
        json!({"type": "ExternalName", "externalName": address.ip(), "ports": [{"port": address.port()}]});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "probe", "namespace": "default"},
        "type": "guideway.dev/health-check", "stringData": {"line": "sesame\n"},
    });
    let steps = json!([{"send": {"secretKeyRef": {"name": "probe", "key": "line"}}}, {"expect": {"text": "sesame"}}]);
    let check = json!({"healthCheck": {"active": {"initialState": "Down", "timeout": "3s", "tcp": {"steps": steps}}}});
    site.kubernetes.api.apply_all(&[
        secret,
        service,
        manifest::backend_traffic_policy("outside", "TCPRoute", "outside", check),
        manifest::gateway("edge", &[("main", port)]),
        manifest::tcp_route("outside", "edge", "main", &[("outside", address.port(), 1)]),
    ]);
    healths::wait(&site.cluster, &NODES, "outside", address, "Up");
    site.cluster.wait_traffic(&NODES, port, "the endpoint", |answer| {
        *answer == Answer::Label("outside".to_owned())
    });
}
