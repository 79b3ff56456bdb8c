//! Promise: clients that require ALPN work through a listener that terminates TLS: gRPC, and libpq with direct TLS.
//!
//! Needs Python and PostgreSQL, the tools: openssl, and access to PyPI once.

use std::path::{Path, PathBuf};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::tls_client::is_greeted;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, program, wait};
use serde_json::json;

/// Debian's libpq is too old for direct TLS; psycopg's wheel has its own.
const PACKAGES: [&str; 2] = ["grpcio==1.86.1", "psycopg[binary]==3.3.11"];
const NAME: &str = "alpn.test";

/// A cached virtual environment with the packages.
fn python() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python-alpn");
    let (python, done) = (folder.join("bin/python"), folder.join(PACKAGES.join("+")));
    if !done.exists() {
        program::must(
            std::process::Command::new("python3")
                .args(["-m", "venv", "--clear"])
                .arg(&folder),
        );
        let mut pip = std::process::Command::new(&python);
        program::must(
            pip.args(["-m", "pip", "install", "--quiet", "--no-compile"])
                .args(PACKAGES),
        );
        std::fs::write(done, "").expect("written");
    }
    python
}

#[test]
fn grpc_and_libpq_negotiate_alpn() {
    let python = python().display().to_string();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tls/alpn/clients.py");
    let cluster = Cluster::start_single();
    let api = cluster.api(0);
    let certificate = Certificate::make(cluster.directory(), NAME);
    let [crt, key] = [&certificate.certificate, &certificate.key].map(|path| path.display().to_string());
    let place = || std::net::SocketAddr::from((cluster.addresses().endpoint(0), cluster.free_port()));
    let (h2c, h2) = (place(), place());
    let _grpc = Process::start(
        &python,
        [script, "serve", &h2c.to_string(), &h2.to_string(), &crt, &key],
    );
    let postgres = Postgres::start(cluster.addresses().endpoint(1));
    let plain = Endpoint::start("plain", cluster.addresses().endpoint(2));
    let targets = [
        ("h2c", h2c),
        ("h2", h2),
        ("postgres", postgres.address()),
        ("plain", plain.address()),
    ];
    let ports = targets.map(|_| cluster.free_port());
    let listeners = targets
        .iter()
        .zip(ports)
        .map(|((name, _), port)| manifest::terminating_listener(name, port, "own"));
    let gateway = manifest::gateway_with("edge", listeners.collect());
    api.apply_all(&[
        certificate.secret("own"),
        certificate.ca_config_map("ca"),
        gateway.clone(),
    ]);
    api.apply(&manifest::backend_tls_policy("h2", NAME, "ca"));
    for (name, address) in targets {
        api.apply_all(&manifest::service_with(name, 443, &[address]));
        api.apply(&manifest::tcp_route(name, "edge", name, &[(name, 443, 1)]));
    }
    let call = |client: &str, port: u16| {
        let listener = cluster.listener(0, port).to_string();
        program::run(program::command(&python).args([script, client, &listener, NAME, &crt]))
    };
    let greets = |protocols: &str| is_greeted(cluster.listener(0, ports[3]), "plain", &["-alpn", protocols], None);
    wait::until("the routes", || {
        greets("h2").then_some(()).ok_or_else(|| "refused".to_owned())
    });
    let refusal = call("postgres", ports[2]).expect_err("libpq needs ALPN");
    assert!(refusal.contains("ALPN"), "{refusal}");

    let mut policy =
        manifest::client_traffic_policy("edge", "all", json!({"tls": {"alpnProtocols": ["h2", "postgresql"]}}));
    policy["spec"]["targetRefs"][0]["sectionName"].take();
    api.apply(&policy);
    assert_eq!(wait::until("a query", || call("postgres", ports[2])), "42\n");
    // The second endpoint speaks TLS itself, and needs the protocol that the client agreed on.
    for port in &ports[..2] {
        assert_eq!(wait::until("a call", || call("grpc", *port)), "GNIP\n");
    }
    assert!(greets("mqtt"), "a client with another protocol is served without ALPN");
}
