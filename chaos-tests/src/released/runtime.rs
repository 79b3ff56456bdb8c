//! The part of the inventory that only a running node shows: exit codes, discovery, table columns, log fields and metric labels.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use rcgen::{CertifiedKey, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};

use super::interfaces::{Inventory, add_shape, items, text};
use crate::member::Member;
use crate::workload::datagrams::{self, DatagramEndpoint};
use crate::workload::traffic::Session;
use crate::{Addresses, Endpoint, binary, http, manifest, wait};

/// Paths that are in no OpenAPI document.
const PLAIN_ROUTES: [(&str, &str); 14] = [
    ("GET", "/api"),
    ("GET", "/apis"),
    ("GET", "/backup"),
    ("GET", "/healthz"),
    ("GET", "/livez"),
    ("GET", "/metrics"),
    ("GET", "/openapi/v3"),
    ("GET", "/readyz"),
    ("GET", "/sign-in"),
    ("POST", "/sign-in"),
    ("DELETE", "/sign-in"),
    ("POST", "/sign-in/pass"),
    ("GET", "/ui/"),
    ("GET", "/version"),
];

/// Labelled metrics that appear only some time after the events below.
const LATE_METRICS: [&str; 7] = [
    "guideway_api_audit_lines_lost_total",
    "guideway_api_requests_refused_total",
    "guideway_consensus_certificates_total",
    "guideway_api_handshakes_failed_total",
    "guideway_consensus_peer_rpc_errors_total",
    "guideway_health_checks_total",
    "guideway_health_endpoint_failing",
];

/// Runs one node, sends every kind of traffic through it, and adds what it shows.
pub(super) fn observe(facts: &mut Inventory) {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), "one", addresses.base());
    let access_log = directory.path().join("access.log");
    node.set(&format!("access_log = {{ to = {access_log:?}, open_lines = true }}"));
    exit_codes(facts, &node, directory.path());
    node.start();
    let ports = configure_and_send(facts, &node, &addresses);
    routes(facts, &node);
    provoke_errors(&node, &addresses, directory.path());
    let lines = wait::until("a close line for every listener", || {
        let lines = json_lines(&access_log);
        let has_closed = |port: &u16| {
            let suffix = format!(":{port}");
            lines
                .iter()
                .any(|line| line["event"] == "close" && text(&line["local"]).ends_with(&suffix))
        };
        ports
            .iter()
            .all(has_closed)
            .then(|| lines.clone())
            .ok_or(format!("{lines:?}"))
    });
    lines.iter().for_each(|line| add_shape(facts, "access-log ", line));
    for line in json_lines(&node.data_dir().join("audit.log")) {
        add_shape(facts, "audit-log ", &line);
    }
    metric_labels(facts, &node);
}

/// One situation for each documented code. Leaves the node initialised.
fn exit_codes(facts: &mut Inventory, node: &Member, directory: &Path) {
    let mut note = |situation: &str, command: &mut Command| {
        let code = command.output().expect("it runs").status.code();
        facts.insert(format!("exit-code {situation}: {}", code.expect("no signal ends it")));
    };
    let missing = directory.join("missing").display().to_string();
    note("valid configuration", &mut node.command(&["check-config"]));
    note("unknown flag", &mut node.command(&["status", "--no-such-flag"]));
    note("malformed join token", &mut node.command(&["join", "--token", "x"]));
    note("missing backup", &mut node.command(&["restore", "--from", &missing]));
    note(
        "missing configuration",
        Command::new(binary::guideway()).args(["run", "--config", &missing]),
    );
    note(
        "empty data directory",
        &mut node.command(&["run", "--stop-with", &std::process::id().to_string()]),
    );
    note("first init", &mut node.command(&["init"]));
    note("second init", &mut node.command(&["init"]));
    note("node not running", &mut node.command(&["status"]));
    let _taken = TcpListener::bind((node.address(), 7444)).expect("the address is the test's");
    note("port in use", &mut node.command(&["run"]));
}

/// Serves plain TCP, UDP, a dead endpoint, and TLS with a PROXY header and a client certificate. Returns the listeners' ports.
fn configure_and_send(facts: &mut Inventory, node: &Member, addresses: &Addresses) -> [u16; 4] {
    let ports = [(); 4].map(|()| addresses.free_port());
    let [tcp, udp, dead, tls] = ports.map(|port| SocketAddr::from((node.address(), port)));
    let stream = Endpoint::start("stream", addresses.endpoint(0));
    let echo = DatagramEndpoint::start(addresses.endpoint(1), false);
    let certificate = rcgen::generate_simple_self_signed(["a.test".to_owned()]).expect("a certificate");
    let listeners = json!([
        {"name": "tcp", "protocol": "TCP", "port": tcp.port()},
        {"name": "udp", "protocol": "UDP", "port": udp.port()},
        {"name": "dead", "protocol": "TCP", "port": dead.port()},
        {"name": "tls", "protocol": "TLS", "port": tls.port(), "tls": {"mode": "Terminate", "certificateRefs": [{"name": "tls"}]}},
    ]);
    let gateway = manifest::gateway_with("g", listeners);
    let mut checked = manifest::backend("dead", &[SocketAddr::from((addresses.endpoint(2), 1))]);
    // It fails open, so that a session still meets the refusal.
    checked["spec"]["healthCheck"] = json!({"active": {}, "panicThreshold": 1});
    let mut tls_route = manifest::route_to_backend("TLSRoute", "tls", "g", "tls", "tcp");
    tls_route["spec"]["hostnames"] = json!(["a.test"]);
    let mut authority = manifest::config_map("ca", "");
    authority["data"] = json!({"ca.crt": certificate.cert.pem()});
    let secured = json!({
        "proxyProtocol": {"trustedCIDRs": ["127.0.0.0/8"]},
        "clientCertificate": {"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]},
    });
    let api = node.api();
    api.apply_together(&[
        manifest::tls_secret("tls", &certificate.cert.pem(), &certificate.signing_key.serialize_pem()),
        authority,
        manifest::backend("tcp", &[stream.address()]),
        manifest::backend("udp", &[echo.address()]),
        checked,
        manifest::route_to_backend("TCPRoute", "tcp", "g", "tcp", "tcp"),
        manifest::route_to_backend("UDPRoute", "udp", "g", "udp", "udp"),
        manifest::route_to_backend("TCPRoute", "dead", "g", "dead", "dead"),
        tls_route,
        manifest::client_traffic_policy("g", "tls", secured),
        manifest::backend_traffic_policy("udp", "UDPRoute", "udp", json!({"udp": {"idleTimeout": "1s"}})),
        gateway.clone(),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");

    let from = addresses.client(0);
    let session = Session::open(tcp, from).expect("a session");
    command_output(facts, node);
    session.end().expect("an orderly end");
    datagrams::ask(&datagrams::client(udp, from).expect("a socket"), b"x", |_| true).expect("an echo");
    Session::open(dead, from).expect_err("its endpoint is dead");
    greet_by_tls(tls, &certificate);
    ports
}

/// Sends a PROXY header, then shakes hands with ALPN and a client certificate, and reads the endpoint's greeting.
fn greet_by_tls(server: SocketAddr, certificate: &CertifiedKey<KeyPair>) {
    let (der, mut roots) = (certificate.cert.der().clone(), RootCertStore::empty());
    roots.add(der.clone()).expect("a trust anchor");
    let key = PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der());
    let config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
    let config = config.with_safe_default_protocol_versions().expect("TLS versions");
    let config = config.with_root_certificates(roots);
    let mut config = config
        .with_client_auth_cert(vec![der], key.into())
        .expect("a usable key");
    config.alpn_protocols = vec![b"h2".to_vec()];
    let mut socket = TcpStream::connect(server).expect("a connection");
    socket.set_read_timeout(Some(wait::DEADLINE)).expect("a timeout");
    let header = format!("PROXY TCP4 192.0.2.7 192.0.2.1 50000 {}\r\n", server.port());
    socket.write_all(header.as_bytes()).expect("the header is sent");
    let name = "a.test".try_into().expect("a DNS name");
    let client = ClientConnection::new(config.into(), name).expect("a client");
    StreamOwned::new(client, socket)
        .read_exact(&mut [0])
        .expect("a greeting");
}

/// Columns by position, so that only trailing ones can be added, and the fields of JSON output.
fn command_output(facts: &mut Inventory, node: &Member) {
    for command in [
        &["status"][..],
        &["sessions", "list"],
        &["sessions", "list", "-o", "wide"],
    ] {
        let table = node.guideway(command).expect("a table");
        let head = table.lines().next().unwrap_or_default().split("  ").map(str::trim);
        for (position, column) in head.filter(|column| !column.is_empty()).enumerate() {
            facts.insert(format!("column guideway {} #{position}: {column}", command.join(" ")));
        }
    }
    // The report has this field only once the dead endpoint has failed its health check.
    let status = wait::until("a traffic problem in the status report", || {
        let report = node.guideway(&["status", "-o", "json"]).expect("a report");
        let status: Value = serde_json::from_str(&report).expect("JSON");
        let has_problem = items(&status["allProblems"]).next().is_some();
        has_problem.then_some(status).ok_or(report)
    });
    add_shape(facts, "output guideway status ", &status);
}

fn routes(facts: &mut Inventory, node: &Member) {
    let api = node.api();
    for (method, path) in PLAIN_ROUTES {
        let status = api
            .send_as(method, path, "application/json", b"")
            .expect("a response")
            .status;
        assert!(!matches!(status, 404 | 405), "{method} {path} is gone: {status}");
        facts.insert(format!("route {method} {path}"));
    }
    let get = |path: &str| api.get(path).expect("a response").json();
    add_shape(facts, "output /version ", &get("/version"));
    let groups = get("/apis");
    let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
    let roots = versions.map(|version| format!("/apis/{}", text(&version["groupVersion"])));
    for root in roots.chain(["/api/v1".to_owned()]) {
        for resource in items(&get(&root)["resources"]) {
            let path = format!("{root}/{}", text(&resource["name"]));
            facts.insert(format!(
                "resource {path}: {} namespaced={}",
                text(&resource["kind"]),
                resource["namespaced"]
            ));
            for list in ["verbs", "shortNames", "categories"] {
                facts.extend(items(&resource[list]).map(|word| format!("resource {path} {list} {}", text(word))));
            }
            if items(&resource["verbs"]).any(|verb| verb == "list") {
                let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
                let table = http::send("GET", &api.url(&path), &accept, b"")
                    .expect("a table")
                    .json();
                for (position, column) in items(&table["columnDefinitions"]).enumerate() {
                    facts.insert(format!(
                        "column {path} #{position}: {} {}",
                        text(&column["name"]),
                        text(&column["type"])
                    ));
                }
            }
        }
    }
}

/// Causes the events whose metrics have no series until they happen.
fn provoke_errors(node: &Member, addresses: &Addresses, directory: &Path) {
    let api = node.api();
    let mut plain = TcpStream::connect((node.address(), 7443)).expect("the API listens");
    plain.write_all(b"\x16\x03\x01\x00\x04nope").expect("sent");
    let services = api.url("/api/v1/services");
    http::send("GET", &services, &[("impersonate-group", "without-a-user")], b"").expect("a response");
    node.guideway(&["certs", "rotate"]).expect("a new certificate");
    let too_long = vec![b' '; 10 << 20];
    // The server may close the connection before it has read all of it.
    api.send_as(
        "POST",
        "/api/v1/namespaces/default/services",
        "application/json",
        &too_long,
    )
    .ok();
    http::Watch::open(&format!("{services}?watch=true")).expect("a watch");
    // A member that joins and never starts makes calls to it fail.
    Member::prepare(directory, "two", addresses.client(1)).join(node.config());
}

fn metric_labels(facts: &mut Inventory, node: &Member) {
    let page = wait::until("the late metrics", || {
        // The audit log takes only so many refusals in a short time.
        for _ in 0..50 {
            let secrets = node.api().url("/api/v1/secrets");
            http::send("GET", &secrets, &[("impersonate-user", "nobody")], b"").expect("a response");
        }
        let page = node.metrics();
        match LATE_METRICS.iter().find(|name| !page.contains(&format!("\n{name}{{"))) {
            Some(name) => Err(format!("no series of {name}")),
            None => Ok(page),
        }
    });
    // The reference lists the labels of the data plane's metrics.
    let samples = page
        .lines()
        .filter(|line| line.starts_with("guideway_") && !line.starts_with("guideway_dataplane_"));
    for (name, labels) in samples.filter_map(|line| line.split_once('{')) {
        for (label, _) in labels.split("\",").filter_map(|pair| pair.split_once('=')) {
            facts.insert(format!("metric {name} label {label}"));
        }
    }
}

/// The complete lines of a log.
fn json_lines(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}
