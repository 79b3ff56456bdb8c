//! TLS between clients and endpoints, and between nodes and endpoints.

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::tls_server::TlsServer;
use guideway_chaos_tests::trouble::{Behaviour, FaultyServer};
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::json;

use super::case::{
    Cases, NAME, SHORT_CONNECT_TIMEOUT, TERMINATE, apply_certificate, assert_diagnosed, configure, start, start_with,
};
use super::clients;

#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn tls_and_sni_mismatches_are_diagnosed() {
    let (cluster, kubectl) = start_with(2, SHORT_CONNECT_TIMEOUT);
    let host = |number| cluster.addresses().endpoint(number);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let plain = Endpoint::start("plain", host(0));
    let port = cluster.addresses().free_port();
    let tls = TlsServer::start(host(1), port, &certificate);
    let port = cluster.addresses().free_port();
    let strict = TlsServer::start_with(host(2), port, &certificate, &["-Verify", "1", "-tls1_2"]);
    let port = cluster.addresses().free_port();
    let old = TlsServer::start_with(host(3), port, &certificate, &["-tls1_2"]);

    let mut setup = Cases::of(&cluster);
    setup.add(
        "tls-to-plain",
        "TCP",
        plain.address(),
        (clients::tls, "TLSToPlaintextEndpoint"),
    );
    setup.add(
        "passed-to-plain",
        "TLS",
        plain.address(),
        (clients::tls, "TLSToPlaintextEndpoint"),
    );
    setup.add(
        "strict",
        "TLS",
        strict.address(),
        (clients::tls, "ClientCertificateRequired"),
    );
    setup.add(
        "nameless",
        "TLS",
        tls.address(),
        (clients::tls_without_sni, "NoServerName"),
    );
    setup.add(
        "stranger",
        "TLS",
        tls.address(),
        (clients::tls_with_unknown_sni, "UnknownServerName"),
    );
    setup.add(
        "plain-client",
        "TLS",
        tls.address(),
        (clients::plaintext, "PlaintextToTLSListener"),
    );
    setup.add(
        "old-server",
        "TCP",
        old.address(),
        (clients::tls13, "EndpointRefusesHello"),
    );
    setup.add("old-client", TERMINATE, tls.address(), (clients::tls11, "TLSTooOld"));
    setup.add("mute-client", "TLS", tls.address(), (clients::ask, "ClientSilent"));
    let hurry = json!({"timeout": {"tls": {"handshakeTimeout": "1s"}}});
    cluster
        .api(0)
        .apply(&manifest::client_traffic_policy("diagnosis", "mute-client", hurry));
    // OpenSSL closes silently on plaintext, so the endpoint is another node's listener, where rustls sends an alert.
    let plain_client = setup.cases.iter().find(|case| case.name == "plain-client");
    let listener = plain_client.expect("it was added").port;
    let answering = cluster.listener(1, listener);
    setup.add(
        "plain-to-tls",
        "TCP",
        answering,
        (clients::plaintext, "PlaintextToTLSEndpoint"),
    );
    apply_certificate(&cluster, &certificate);
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}

#[test]
fn endpoints_that_hang_up_fail_the_status_check_and_a_scanner_does_not() {
    let (cluster, kubectl) = start();
    let cli = CommandLine::new(cluster.kubeconfig());
    let hanging = FaultyServer::start(cluster.addresses().endpoint(0), Behaviour::HangsUp);
    apply_certificate(&cluster, &Certificate::make(cluster.directory(), NAME));
    let mut setup = Cases::of(&cluster);
    setup.add(
        "scanned",
        "TLS",
        hanging.address(),
        (clients::tls_with_unknown_sni, "UnknownServerName"),
    );
    setup.add("passed", "TLS", hanging.address(), (clients::https, "EndpointHangsUp"));
    setup.add(
        "terminated",
        TERMINATE,
        hanging.address(),
        (clients::https, "EndpointHangsUp"),
    );
    configure(&cluster, &setup.cases);
    assert_diagnosed(&cluster, &kubectl, &setup.cases[..1]);
    let status = cli.must("status --check").out;
    assert!(
        status.contains("Warning:") && status.contains("UnknownServerName"),
        "{status}"
    );

    assert_diagnosed(&cluster, &kubectl, &setup.cases[1..]);
    cli.fails(1, "status --check", "problems found");
    let scanned = clients::Client::of(&cluster, 0, 0, setup.cases[0].port);
    wait::until("the scanner does not hide the endpoint's fault", || {
        clients::tls_with_unknown_sni(&scanned);
        clients::https(&scanned);
        clients::https(&scanned);
        let problems = cli.json("problems -A")["items"].take();
        let own = problems
            .as_array()
            .into_iter()
            .flatten()
            .filter(|problem| problem["object"]["name"] == "scanned");
        let reasons = Vec::from_iter(own.map(|problem| &problem["reason"]));
        (reasons == ["EndpointHangsUp", "UnknownServerName"])
            .then_some(())
            .ok_or_else(|| problems.to_string())
    });
}

#[test]
fn upstream_handshake_failure_is_diagnosed() {
    let (cluster, kubectl) = start();
    let host = cluster.addresses().endpoint(0);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let port = cluster.addresses().free_port();
    let server = TlsServer::start(host, port, &certificate);
    let mut setup = Cases::of(&cluster);
    let trouble = (clients::tls as clients::Round, "EndpointHandshakeFailed");
    setup.add("distrusted", TERMINATE, server.address(), trouble);
    let api = cluster.api(0);
    apply_certificate(&cluster, &certificate);
    configure(&cluster, &setup.cases);
    for object in manifest::service_with("distrusted", port, &[server.address()]) {
        api.apply(&object);
    }
    // The system's CAs did not sign this certificate.
    api.apply(&json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "BackendTLSPolicy",
        "metadata": {"name": "distrusted", "namespace": manifest::NAMESPACE},
        "spec": {
            "targetRefs": [{"group": "", "kind": "Service", "name": "distrusted"}],
            "validation": {"wellKnownCACertificates": "System", "hostname": NAME},
        },
    }));
    let mut route = setup.cases[0].route();
    route["spec"]["rules"][0]["backendRefs"] = json!([{"name": "distrusted", "port": port}]);
    api.apply(&route);
    assert_diagnosed(&cluster, &kubectl, &setup.cases);
}
