//! TLS between clients and endpoints, and between nodes and endpoints.

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::tls_server::TlsServer;
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::json;

use super::clients;
use super::scene::{NAME, Stage, TERMINATE, certify, configure, play, start};

#[test]
fn tls_that_meets_no_tls_and_names_that_nobody_has_are_explained() {
    let (cluster, kubectl) = start();
    let host = |number| cluster.addresses().endpoint(number);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let plain = Endpoint::start("plain", host(0));
    let port = cluster.addresses().free_port(&[host(1).into()]);
    let tls = TlsServer::start(host(1), port, &certificate);
    let port = cluster.addresses().free_port(&[host(2).into()]);
    let strict = TlsServer::start_with(host(2), port, &certificate, &["-Verify", "1", "-tls1_2"]);
    let port = cluster.addresses().free_port(&[host(3).into()]);
    let old = TlsServer::start_with(host(3), port, &certificate, &["-tls1_2"]);

    let mut stage = Stage::of(&cluster);
    stage.add(
        "tls-to-plain",
        "TCP",
        plain.address(),
        (clients::say_hello, "TLSToPlaintextEndpoint"),
    );
    stage.add(
        "passed-to-plain",
        "TLS",
        plain.address(),
        (clients::say_hello, "TLSToPlaintextEndpoint"),
    );
    stage.add(
        "strict",
        "TLS",
        strict.address(),
        (clients::say_hello, "ClientCertificateRequired"),
    );
    stage.add(
        "nameless",
        "TLS",
        tls.address(),
        (clients::say_hello_to_nobody, "NoServerName"),
    );
    stage.add(
        "stranger",
        "TLS",
        tls.address(),
        (clients::say_hello_to_a_stranger, "UnknownServerName"),
    );
    stage.add(
        "plain-client",
        "TLS",
        tls.address(),
        (clients::speak, "PlaintextToTLSListener"),
    );
    stage.add(
        "old-server",
        "TCP",
        old.address(),
        (clients::say_hello_in_tls13, "EndpointRefusesHello"),
    );
    stage.add(
        "old-client",
        TERMINATE,
        tls.address(),
        (clients::say_hello_in_tls11, "TLSTooOld"),
    );
    stage.add("mute-client", "TLS", tls.address(), (clients::ask, "ClientSilent"));
    let hurry = json!({"timeout": {"tls": {"handshakeTimeout": "1s"}}});
    cluster
        .api(0)
        .apply(&manifest::client_traffic_policy("diagnosis", "mute-client", hurry));
    // OpenSSL ends plain text without a word; rustls, which reads what clients of a listener say, answers with an alert.
    let plain_client = stage.scenes.iter().find(|scene| scene.name == "plain-client");
    let listener = plain_client.expect("it was added").port;
    let answering = cluster.listener(2, listener);
    stage.add(
        "plain-to-tls",
        "TCP",
        answering,
        (clients::speak, "PlaintextToTLSEndpoint"),
    );
    certify(&cluster, &certificate);
    configure(&cluster, &stage.scenes);
    play(&cluster, &kubectl, &stage.scenes);
}

#[test]
fn tls_that_a_node_cannot_speak_with_an_endpoint_is_explained() {
    let (cluster, kubectl) = start();
    let host = cluster.addresses().endpoint(0);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let port = cluster.addresses().free_port(&[host.into()]);
    let server = TlsServer::start(host, port, &certificate);
    let mut stage = Stage::of(&cluster);
    let trouble = (clients::say_hello as clients::Round, "EndpointHandshakeFailed");
    stage.add("distrusted", TERMINATE, server.address(), trouble);
    let api = cluster.api(0);
    certify(&cluster, &certificate);
    configure(&cluster, &stage.scenes);
    for object in manifest::service_with("distrusted", port, &[server.address()]) {
        api.apply(&object);
    }
    // Nobody whom the machine trusts has signed that certificate.
    api.apply(&json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "BackendTLSPolicy",
        "metadata": {"name": "distrusted", "namespace": manifest::NAMESPACE},
        "spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": "distrusted"}],
            "validation": {"wellKnownCACertificates": "System", "hostname": NAME},
        },
    }));
    let mut route = stage.scenes[0].route();
    route["spec"]["rules"][0]["backendRefs"] = json!([{"name": "distrusted", "port": port}]);
    api.apply(&route);
    play(&cluster, &kubectl, &stage.scenes);
}
