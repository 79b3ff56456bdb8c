//! Promise: protocol checks detect a frozen server, whose kernel still accepts connections; a TCP connect check does
//! not. UDP flows leave the server once it is marked down.
//!
//! Needs PostgreSQL, Redis, Mosquitto, BIND and nginx.
//!
//! docs/concepts/health.md.

use std::net::SocketAddr;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::mosquitto::Mosquitto;
use guideway_chaos_tests::named::{Named, ZONE, dig};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{Cluster, healths, manifest, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

/// A health check, and its expected result while the server is frozen.
struct Check {
    name: &'static str,
    server: SocketAddr,
    active: Value,
    frozen: &'static str,
}

impl Check {
    fn new(name: &'static str, server: SocketAddr, active: Value, frozen: &'static str) -> Check {
        Check {
            name,
            server,
            active,
            frozen,
        }
    }

    fn apply(&self, cluster: &Cluster) {
        let api = cluster.api(0);
        let mut backend = manifest::backend(self.name, &[self.server]);
        let mut active = self.active.clone();
        if active["interval"].is_null() {
            active["interval"] = json!("100ms");
        }
        active["timeout"] = json!("1s");
        backend["spec"]["healthCheck"] = json!({"active": active, "panicThreshold": 0});
        api.apply(&backend);
        api.apply(&manifest::tcp_route_to_backend(self.name, "site", "main", self.name));
    }

    /// Waits until every node reports the server as `Up` or `Down`.
    fn wait(&self, cluster: &Cluster, wanted: &str) {
        wait_health(cluster, self.name, self.server, wanted);
    }
}

fn wait_health(cluster: &Cluster, route: &str, server: SocketAddr, wanted: &str) {
    healths::wait(cluster, &NODES, route, server, wanted);
    wait_settled(cluster, &NODES);
}

pub(crate) fn protocol_checks_detect_frozen_servers(cluster: &Cluster) {
    let endpoint = |number| cluster.addresses().endpoint(number);
    let redis = Redis::start(endpoint(0), cluster.free_port());
    let mosquitto = Mosquitto::start(endpoint(1), cluster.free_port());
    let postgres = Postgres::start(endpoint(2));
    let named = Named::start("checked");
    let nginx = Nginx::labelled("page", (endpoint(3), cluster.free_port()).into());
    let checks = [
        Check::new("redis", redis.address(), json!({"type": "Redis"}), "Down"),
        // Checked early, because it passes only until the other check's probes have filled the backlog.
        Check::new("plain", redis.address(), json!({"type": "TCP", "interval": "1s"}), "Up"),
        Check::new("mqtt", mosquitto.address(), json!({"type": "MQTT"}), "Down"),
        Check::new("postgres", postgres.address(), json!({"type": "PostgreSQL"}), "Down"),
        Check::new(
            "dns",
            named.address(),
            json!({"type": "DNS", "dns": {"name": ZONE}}),
            "Down",
        ),
        Check::new("http", nginx.address(), json!({"type": "HTTP"}), "Down"),
        // The wrong protocol, to prove that a preset does more than connect.
        Check::new("wrong", redis.address(), json!({"type": "SMTP"}), "Down"),
    ];
    let port = cluster.free_port();
    cluster.api(0).apply(&manifest::gateway("site", &[("main", port)]));
    for check in &checks {
        check.apply(cluster);
    }
    checks[6].wait(cluster, "Down");
    let signal_all = |signal| {
        redis.signal(signal);
        mosquitto.signal(signal);
        postgres.signal(signal);
        named.signal(signal);
        nginx.signal(signal);
    };
    signal_all(Signal::STOP);
    for check in &checks {
        check.wait(cluster, check.frozen);
    }
    // Recovery needs successful probes, which proves that each preset fits its server.
    signal_all(Signal::CONT);
    for check in &checks[..6] {
        check.wait(cluster, "Up");
    }
    let answer = redis::ask(redis.address(), &["ping"]);
    assert_eq!(
        answer.as_deref().map(str::trim),
        Ok("PONG"),
        "the probes do not harm the server"
    );
}

pub(crate) fn udp_flow_leaves_a_frozen_server(cluster: &Cluster) {
    let servers = ["first", "second"].map(Named::start);
    let (api, port) = (cluster.api(0), cluster.free_port());
    let mut backend = manifest::backend("names", &servers.each_ref().map(Named::address));
    let active = json!({"type": "DNS", "dns": {"name": ZONE}, "interval": "100ms", "timeout": "1s"});
    backend["spec"]["healthCheck"] = json!({"active": active});
    let gateway = manifest::gateway_with("names", json!([{"name": "main", "port": port, "protocol": "UDP"}]));
    api.apply_all(&[
        gateway.clone(),
        backend,
        manifest::route_to_backend("UDPRoute", "names", "names", "main", "names"),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    // A fixed source port keeps the queries in one flow.
    let from = format!("{}#{}", cluster.addresses().client(0), cluster.free_port());
    let ask = |time: &str| {
        let who = ["-b", &from, "who.example.test", "TXT", "+notcp", time, "+tries=1"];
        let answer = dig(cluster.listener(1, port), &who);
        answer.map(|answer| usize::from(answer.contains("\"second\"")))
    };
    let answering = || ask("+time=10").expect("an answer");
    // A bound listener does not prove that the route is active.
    let who = ["who.example.test", "TXT", "+notcp", "+time=1", "+tries=1"];
    wait::until("the node carries the route", || {
        dig(cluster.listener(1, port), &who).map(drop)
    });
    let first = answering();
    assert_eq!(answering(), first, "a flow stays where it is");
    servers[first].signal(Signal::STOP);
    wait_health(cluster, "names", servers[first].address(), "Down");
    // The node may not have applied the new status yet.
    let other = wait::until("another answers", || ask("+time=2"));
    assert_eq!(other, 1 - first);
    servers[first].signal(Signal::CONT);
    wait_health(cluster, "names", servers[first].address(), "Up");
    answering();
}

pub(crate) fn postgresql_logs_no_probe(cluster: &Cluster) {
    let postgres = Postgres::start(cluster.addresses().endpoint(0));
    let (server, port) = (postgres.address(), cluster.free_port());
    let logged = postgres.log().len();
    let printed = CommandLine::new(cluster.kubeconfig()).must(&format!(
        "expose db --port {port} --to {server} --check postgresql --check-interval 200ms"
    ));
    assert_eq!(
        postgres.log().split_off(logged),
        [""; 0],
        "a server that asks for a password"
    );
    let advice = printed
        .err
        .lines()
        .find_map(|line| line.split_once("run on the server: "));
    postgres.psql(server, advice.expect("a statement").1).expect("a role");
    let file = postgres.psql(server, "show hba_file").expect("a path");
    let rules = std::fs::read_to_string(file.trim()).expect("the rules");
    std::fs::write(file.trim(), format!("host postgres guideway all trust\n{rules}")).expect("the rules are writable");
    postgres.psql(server, "select pg_reload_conf()").expect("a reload");
    let sessions = || {
        postgres.psql(
            server,
            "select sessions from pg_stat_database where datname = 'postgres'",
        )
    };
    let logged = postgres.log().len();
    // Each query is a session too.
    let (first, mut queries) = (sessions().expect("a count").trim().parse::<u64>().expect("a number"), 0);
    wait::until("the server has admitted ten probes", || {
        queries += 1;
        (sessions()?.trim().parse().ok() >= Some(first + queries + 10))
            .then_some(())
            .ok_or_else(String::new)
    });
    // The server may log the reload later.
    let mut lines = postgres.log().split_off(logged);
    lines.retain(|line| !line.contains("SIGHUP"));
    assert_eq!(lines, [""; 0]);
}
