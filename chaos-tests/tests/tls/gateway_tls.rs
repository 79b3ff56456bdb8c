//! Promise: a TLS setting takes effect or fails closed: `spec.tls` of a Gateway, a BackendTLSPolicy behind a TCPRoute,
//! a TCPRoute on a Terminate listener. Passthrough forwards any ClientHello.
//!
//! Needs tools: openssl.

use guideway_chaos_tests::api::condition_of;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::tls_client::is_greeted;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::{Value, json};

const LABEL: &str = "plain";
const HEALTHY: &str = "guideway.dev/Healthy";

fn validation(ca: &str, mode: &str) -> Value {
    json!({"validation": {"mode": mode, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": ca}]}})
}

fn until(what: &str, holds: impl Fn() -> bool) {
    wait::until(what, || holds().then_some(()).ok_or_else(|| "not yet".to_owned()));
}

/// Status and reason of a condition of a Gateway's listener.
fn listener_condition(gateway: &Value, listener: &str, condition: &str) -> (String, String) {
    let listeners = gateway["status"]["listeners"].as_array().expect("listeners");
    let status = listeners
        .iter()
        .find(|status| status["name"] == listener)
        .expect("a status");
    let found = condition_of(&status["conditions"], condition, &gateway["metadata"]["generation"]).expect(condition);
    (found.status, found.reason)
}

#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn frontend_validation_admits_valid_clients_and_fails_closed() {
    let cluster = Cluster::start_single();
    let api = cluster.api(0);
    let [server, member, stranger] =
        ["server", "member", "stranger"].map(|name| Certificate::make(cluster.directory(), name));
    let endpoint = Endpoint::start(LABEL, cluster.addresses().endpoint(0));
    let names = [
        "strict",
        "fallback",
        "exempt",
        "no-ca",
        "wrong-kind",
        "foreign",
        "tcp",
        "named-tcp",
    ];
    let ports = names.map(|_| cluster.free_port());
    let [strict, fallback, exempt, no_ca, wrong_kind, foreign, tcp, named_tcp] = ports;
    let listeners = names.iter().zip(ports).map(|(name, port)| match name.ends_with("tcp") {
        true => json!({"name": name, "protocol": "TCP", "port": port}),
        false => manifest::terminating_listener(name, port, "server"),
    });
    let mut gateway = manifest::gateway_with("edge", listeners.collect());
    let with_reference = |field: &str, value: &str| {
        let mut tls = validation("members", "AllowValidOnly");
        tls["validation"]["caCertificateRefs"][0][field] = value.into();
        tls
    };
    gateway["spec"]["tls"] = json!({"frontend": {"default": validation("members", "AllowValidOnly"), "perPort": [
        {"port": fallback, "tls": validation("members", "AllowInsecureFallback")},
        {"port": exempt, "tls": {}},
        {"port": no_ca, "tls": with_reference("name", "later")},
        {"port": wrong_kind, "tls": with_reference("kind", "Service")},
        {"port": foreign, "tls": with_reference("namespace", "other")},
        {"port": named_tcp, "tls": validation("members", "AllowValidOnly")},
    ]}});
    api.apply_all(&[
        server.secret("server"),
        member.ca_config_map("members"),
        gateway.clone(),
    ]);
    api.apply(&manifest::backend("plain", &[endpoint.address()]));
    let routes = names.map(|name| manifest::tcp_route_to_backend(name, "edge", name, "plain"));
    api.apply_together(&routes);

    let greets = |port, certificate| is_greeted(cluster.listener(0, port), LABEL, &["-noservername"], certificate);
    api.wait_condition(&gateway, "Programmed", "True");
    until("a client with a valid certificate", || greets(strict, Some(&member)));
    for certificate in [None, Some(&stranger)] {
        assert!(!greets(strict, certificate));
        assert!(greets(fallback, certificate) && greets(exempt, certificate));
    }
    cluster.wait_traffic(&[0], tcp, "TCP beside TLS", |answer| matches!(answer, Answer::Label(_)));
    cluster.wait_traffic(&[0], named_tcp, "a refusal", |answer| *answer == Answer::Rejected);
    let stored = api.read(&gateway);
    let fails = |reason: &str| ("False".to_owned(), reason.to_owned());
    assert_eq!(
        listener_condition(&stored, "named-tcp", "Accepted"),
        fails("UnsupportedValue")
    );
    for (name, port, reason) in [
        ("no-ca", no_ca, "InvalidCACertificateRef"),
        ("wrong-kind", wrong_kind, "InvalidCACertificateKind"),
        ("foreign", foreign, "RefNotPermitted"),
    ] {
        assert!(!greets(port, Some(&member)) && !greets(port, None), "{name}");
        assert_eq!(listener_condition(&stored, name, "ResolvedRefs"), fails(reason));
        assert_eq!(
            listener_condition(&stored, name, "Accepted"),
            fails("NoValidCACertificate")
        );
    }
    api.wait_condition(&gateway, "InsecureFrontendValidationMode", "True");
    api.wait_parent_condition(&routes[3], HEALTHY, "False", "ListenerNotValid");
    api.apply(&member.ca_config_map("later"));
    api.wait_parent_condition(&routes[3], HEALTHY, "True", "Healthy");
    until("the CA that came later", || greets(no_ca, Some(&member)));

    // A policy can tighten the Gateway's requirement, but not relax it.
    api.apply(&stranger.ca_config_map("strangers"));
    let references = json!([{"group": "", "kind": "ConfigMap", "name": "strangers"}]);
    let asked = json!({"clientCertificate": {"optional": true, "caCertificateRefs": references}});
    api.apply(&manifest::client_traffic_policy("edge", "strict", asked));
    until("the policy", || !greets(strict, Some(&member)));
    assert!(!greets(strict, Some(&stranger)) && !greets(strict, None));
}

pub(crate) fn upstream_tls_presents_the_gateway_certificate(cluster: &Cluster) {
    let api = cluster.api(0);
    let [served, own] = ["db.test", "gateway"].map(|name| Certificate::make(cluster.directory(), name));
    let ca = own.certificate.display().to_string();
    let requires = ["-Verify", "1", "-verify_return_error", "-CAfile", &ca];
    let server = TlsServer::start_with(cluster.addresses().endpoint(0), cluster.free_port(), &served, &requires);
    let (port, proxied) = (cluster.free_port(), cluster.free_port());
    let mut gateway = manifest::gateway("edge", &[("tcp", port), ("proxied", proxied)]);
    gateway["spec"]["tls"] = json!({"backend": {"clientCertificateRef": {"name": "own"}}});
    let route = manifest::tcp_route("db", "edge", "tcp", &[("db", 443, 1)]);
    let header = json!({"proxyProtocol": {"trustedCIDRs": ["127.0.0.0/8"]}});
    api.apply_all(&manifest::service_with("db", 443, &[server.address()]));
    api.apply_all(&[
        manifest::backend_tls_policy("db", "db.test", "db-ca"),
        gateway.clone(),
        route.clone(),
    ]);
    api.apply(&manifest::client_traffic_policy("edge", "proxied", header));
    api.apply(&manifest::tcp_route("proxied", "edge", "proxied", &[("db", 443, 1)]));

    api.wait_parent_condition(&route, HEALTHY, "False", "BackendTLSNotValid");
    assert_eq!(
        api.wait_condition(&gateway, "ResolvedRefs", "False").reason,
        "InvalidClientCertificateRef"
    );
    cluster.wait_traffic(&[0], port, "a refusal without a CA", |answer| {
        *answer == Answer::Rejected
    });

    api.apply_all(&[served.ca_config_map("db-ca"), own.secret("own")]);
    api.wait_condition(&gateway, "ResolvedRefs", "True");
    for node in 0..cluster.size() {
        let page = wait::until("a page by TLS", || tls_server::page(cluster.listener(node, port), ""));
        assert!(page.replace(' ', "").contains("Subject:CN=gateway"), "{page}");
    }
    // Bytes that came together with a PROXY header are encrypted too.
    let header = "PROXY TCP4 198.51.100.7 198.51.100.8 1000 443\r\n";
    wait::until("a page behind a header", || {
        tls_server::page(cluster.listener(0, proxied), header)
    });
}

#[test]
fn passthrough_forwards_hellos_that_rustls_cannot_answer() {
    let cluster = Cluster::start_single();
    let api = cluster.api(0);
    let old = ["-cipher", "DEFAULT@SECLEVEL=0", "-min_protocol", "TLSv1"];
    let port = cluster.free_port();
    let listeners = json!([{"name": "tls", "protocol": "TLS", "port": port, "tls": {"mode": "Passthrough"}}]);
    api.apply(&manifest::gateway_with("edge", listeners));
    let servers = [(0, "mq.test"), (1, "any.test")].map(|(number, name)| {
        let certificate = Certificate::make(cluster.directory(), name);
        let server = TlsServer::start_with(
            cluster.addresses().endpoint(number),
            cluster.free_port(),
            &certificate,
            &old,
        );
        api.apply(&manifest::backend(name, &[server.address()]));
        let mut route = manifest::route_to_backend("TLSRoute", name, "edge", "tls", name);
        match name {
            "mq.test" => route["spec"]["hostnames"] = json!([name]),
            _ => route["apiVersion"] = "gateway.networking.k8s.io/v1alpha2".into(),
        }
        api.apply(&route);
        server
    });
    let subject = |name: &str, version: &str| {
        tls_server::subject(
            cluster.listener(0, port),
            &["-cipher", old[1], version, "-servername", name],
        )
    };
    wait::until("the catch-all route", || subject("other.test", "-tls1_3"));
    for (name, version, expected) in [
        ("mq.test:8883", "-tls1_3", "CN=mq.test"),
        ("MQ.Test.", "-tls1_2", "CN=mq.test"),
        ("mq.test", "-tls1_1", "CN=mq.test"),
        ("mq.test", "-tls1", "CN=mq.test"),
        ("name:8883", "-tls1_3", "CN=any.test"),
        ("outbound|443||db/0", "-tls1_2", "CN=any.test"),
    ] {
        assert_eq!(subject(name, version).as_deref(), Ok(expected), "{name} {version}");
    }
    drop(servers);
}
