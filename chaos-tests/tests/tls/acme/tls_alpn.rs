//! `guideway expose --acme`, with TLS-ALPN-01.

use std::net::TcpStream;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, program, tls_client, wait};
use serde_json::json;

use super::{certificate, issued_after, only_from, pebble_for, request_renewal, stored, wait_served};

const NAME: &str = "db.example.test";

pub(crate) fn exposed_service_gets_and_renews_its_certificate(cluster: &Cluster) {
    let (api, cli, pebble) = (
        cluster.api(0),
        CommandLine::new(cluster.kubeconfig()),
        pebble_for(cluster),
    );
    let follower = (cluster.leader(&[0, 1, 2]) + 1) % 3;
    pebble
        .named
        .update(&format!("update add {NAME} 1 A {}", cluster.node(follower).address));
    let (endpoint, port) = (
        Endpoint::start("red", cluster.addresses().endpoint(1)),
        cluster.free_port(),
    );
    let expose = format!("expose db --port {port} --to {} --timeout 90s", endpoint.address());
    let with_acme = format!("{expose} --sni {NAME} --acme");
    cli.fails(6, &with_acme, "there is no ACMEIssuer");

    // No listener has the validation port, so the nodes open it for the challenge.
    api.apply(&pebble.issuer("default", &json!({"port": pebble.tls_port})));
    let db = certificate("db", "default", &[NAME]);
    api.wait_condition(&db, "Renewable", "True");
    cli.must(&with_acme);
    for node in 0..3 {
        let listener = cluster.listener(node, port);
        assert!(tls_client::is_greeted(listener, "red", &["-servername", NAME], None));
    }
    let first = issued_after(&api, &db, "");
    wait_served(&pebble, cluster.listener(0, port), NAME, &first);
    let is_open = || (0..3).any(|node| TcpStream::connect(cluster.listener(node, pebble.tls_port)).is_ok());
    wait::until_equal("the validation port is open", &false, is_open);
    assert_encrypted(cluster.directory(), &stored(&api, &db, "tls.key"));
    assert_eq!(
        cli.names("secrets"),
        ["secret/acme-account-default", "secret/db-tls", "secret/eab"]
    );
    let again = cli.must(&expose).err;
    let results = Vec::from_iter(again.lines().filter(|line| line.ends_with(" unchanged")));
    assert_eq!(results, ["exposedservice/db unchanged"], "{again}");

    // Now a listener has the port, and admits neither the CA's address nor a client without a certificate.
    let clients = Certificate::make(cluster.directory(), "clients");
    let listener = manifest::terminating_listener("guarded", pebble.tls_port, "db-tls");
    let gateway = manifest::gateway_with("guarded", json!([listener]));
    let mut policy = only_from("guarded", "guarded", cluster.addresses().client(0));
    policy["spec"]["clientCertificate"] =
        json!({"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "clients"}]});
    let route = manifest::tcp_route_to_backend("guarded", "guarded", "guarded", "db");
    api.apply_together(&[clients.ca_config_map("clients"), policy, gateway.clone(), route]);
    api.wait_condition(&gateway, "Programmed", "True");
    let guarded = cluster.listener(follower, pebble.tls_port);
    assert!(!tls_client::is_greeted(guarded, "red", &["-servername", NAME], None));
    let old_key = stored(&api, &db, "tls.key");
    request_renewal(&api, &db);
    let second = issued_after(&api, &db, &first);
    assert_ne!(stored(&api, &db, "tls.key"), old_key);
    wait::until_equal("orders that name a predecessor", &1, || {
        pebble.logged("is a replacement of")
    });

    // Back to before the first certificate, and forward again.
    cli.must("rollback --to 1 --yes");
    assert_eq!(cli.must("get acmecertificates -o name").out, "");
    cli.must("rollback --yes");
    assert_eq!(issued_after(&api, &db, ""), second);
    for node in 0..3 {
        wait_served(&pebble, cluster.listener(node, port), NAME, &second);
    }
    assert_eq!(pebble.logged("Added order"), 2);

    cli.must(&format!("{expose} --reset acme"));
    assert_eq!(
        cli.json("gateway db")["spec"]["listeners"][0]["tls"]["mode"],
        "Passthrough"
    );
    assert_eq!(cli.must("get acmecertificates -o name").out, "");
}

/// No file has the key as PEM, or in base64 as a Secret's data would be.
fn assert_encrypted(directory: &Path, key: &str) {
    let has = |text: &str| program::run(program::command("grep").args(["-rlF", "-e", text]).arg(directory));
    assert!(has("db-tls").is_ok(), "the search sees the store");
    let (line, encoded) = (key.lines().nth(2).expect("a PEM line"), STANDARD.encode(key));
    for text in [line, &encoded[120..200]] {
        assert_eq!(has(text).ok(), None);
    }
}
