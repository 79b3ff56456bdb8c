//! Promise: with `startTLS: PostgreSQL`, `psql` reaches the server that its host name selects, on a TLS port of either
//! mode.
//!
//! Needs PostgreSQL, and the tools: openssl.

use std::net::SocketAddr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::{Cluster, manifest, program, wait};
use serde_json::{Value, json};

/// The name in the certificate of a server with TLS.
const SERVER_NAME: &str = "postgresql.test";

/// The address of the server that answers, and whether it sees TLS.
fn query(listener: SocketAddr, host: &str, options: &str) -> Result<String, String> {
    let (ip, port) = (listener.ip(), listener.port());
    let connection = format!("host={host} hostaddr={ip} port={port} user=postgres password=guideway {options}");
    let sql = "select inet_server_addr(), ssl from pg_stat_ssl where pid = pg_backend_pid()";
    let output = program::run(program::command("psql").args(["-XAtc", sql, &connection]))?;
    Ok(output.trim().to_owned())
}

fn assert_reaches(cluster: &Cluster, port: u16, host: &str, options: &str, wanted: &str) {
    for node in 0..3 {
        wait::until(&format!("{host} reaches {wanted} through node {node}"), || {
            let found = query(cluster.listener(node, port), host, options)?;
            (found == wanted).then_some(()).ok_or(found)
        });
    }
}

fn start_tls(listener: &str) -> Value {
    manifest::client_traffic_policy("pg", listener, json!({"tls": {"startTLS": "PostgreSQL"}}))
}

/// A Backend, and a TLSRoute to it for `NAME.test`.
fn route(name: &str, listener: &str, servers: &[SocketAddr]) -> [Value; 2] {
    let mut route = manifest::route_to_backend("TLSRoute", name, "pg", listener, name);
    route["spec"]["hostnames"] = json!([format!("{name}.test")]);
    [manifest::backend(name, servers), route]
}

pub(crate) fn passthrough_routes_by_name_after_the_ssl_request(cluster: &Cluster) {
    let (api, port) = (cluster.api(0), cluster.free_port());
    let [one, two] = [0, 1].map(|number| Postgres::start_with_tls(cluster.addresses().endpoint(number)));
    let without_tls = Postgres::start(cluster.addresses().endpoint(2));
    let listener = json!({"name": "tls", "protocol": "TLS", "port": port, "tls": {"mode": "Passthrough"}});
    let mut other = listener.clone();
    (other["name"], other["hostname"]) = (json!("other"), json!("other.test"));
    api.apply(&manifest::gateway_with("pg", json!([listener, other])));
    api.apply(&start_tls("tls"));
    api.apply_all(&route("other", "other", &[one.address()]));
    api.apply_all(&route("one", "tls", &[one.address()]));
    api.apply_all(&route("two", "tls", &[two.address(), without_tls.address()]));

    // Channel binding proves that TLS ends at the server.
    let options = "sslmode=require channel_binding=require";
    assert_reaches(cluster, port, "one.test", options, &format!("{}|t", one.address().ip()));
    let second = format!("{}|t", two.address().ip());
    assert_reaches(cluster, port, "two.test", options, &second);
    let listener = cluster.listener(0, port);
    for _ in 0..10 {
        let found = query(listener, "two.test", options);
        assert_eq!(found.as_ref(), Ok(&second), "a server that declines TLS is skipped");
    }
    query(listener, "unknown.test", options).expect_err("no route has the name");
    query(listener, "other.test", options).expect_err("that listener has no startTLS");
    let refusal = query(listener, "one.test", "sslmode=disable").expect_err("plaintext has no name");
    assert!(refusal.contains("sslmode=require"), "{refusal}");
}

pub(crate) fn termination_sends_plaintext_or_a_new_ssl_request(cluster: &Cluster) {
    let (api, port) = (cluster.api(0), cluster.free_port());
    let plain = Postgres::start(cluster.addresses().endpoint(0));
    let secure = Postgres::start_with_tls(cluster.addresses().endpoint(1));
    let certificate = Certificate::make(cluster.directory(), "plain.test");
    let pem = secure.psql(
        secure.address(),
        "select pg_read_file(current_setting('ssl_cert_file'))",
    );
    let mut ca = manifest::config_map("ca", "");
    ca["data"] = json!({"ca.crt": pem.expect("the server's certificate")});
    let mut reencrypt = manifest::backend_tls_policy("secure", SERVER_NAME, "ca");
    reencrypt["spec"]["targetRefs"] = json!([{"group": "guideway.dev", "kind": "Backend", "name": "secure"}]);
    let gateway = manifest::gateway_with("pg", json!([manifest::terminating_listener("tls", port, "own")]));
    api.apply_all(&[certificate.secret("own"), ca, gateway, start_tls("tls"), reencrypt]);
    api.apply_all(&route("plain", "tls", &[plain.address()]));
    api.apply_all(&route("secure", "tls", &[secure.address()]));

    let verified = format!("sslmode=verify-full sslrootcert={}", certificate.certificate.display());
    assert_reaches(
        cluster,
        port,
        "plain.test",
        &verified,
        &format!("{}|f", plain.address().ip()),
    );
    let options = "sslmode=require channel_binding=disable";
    assert_reaches(
        cluster,
        port,
        "secure.test",
        options,
        &format!("{}|t", secure.address().ip()),
    );
}
