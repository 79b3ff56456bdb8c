//! Promise: when real servers are stopped, killed or firewalled, no new session fails while another server is up, and
//! they are marked down until they recover. Writes follow the PostgreSQL primary. Checks send PROXY headers where
//! needed, and do not make MariaDB block the nodes.
//!
//! Needs root, which makes network namespaces, and the tools: curl, ip, nft. Needs PostgreSQL, Redis, MariaDB, BIND,
//! nginx and HAProxy.
//!
//! docs/concepts/health.md.

use std::net::SocketAddr;

use guideway_chaos_tests::haproxy::HaProxy;
use guideway_chaos_tests::mariadb::MariaDb;
use guideway_chaos_tests::named::{self, Named, ZONE};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{Cluster, manifest, namespace, program, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

const HEALTHS: &str = "/apis/guideway.dev/v1alpha1/endpointhealths";

/// Servers of one kind behind a port of their own.
struct Service {
    name: &'static str,
    port: u16,
}

impl Service {
    fn apply(cluster: &Cluster, name: &'static str, servers: &[SocketAddr], active: Value) -> Service {
        Service::apply_by(cluster, ("TCP", "TCPRoute"), name, servers, active)
    }

    fn apply_by(
        cluster: &Cluster,
        (protocol, route): (&str, &str),
        name: &'static str,
        servers: &[SocketAddr],
        active: Value,
    ) -> Service {
        let (api, port) = (cluster.api(0), cluster.free_port());
        let mut active = active;
        active["interval"] = json!("100ms");
        active["timeout"] = json!("1s");
        let mut backend = manifest::backend(name, servers);
        backend["spec"]["healthCheck"] = json!({"active": active, "panicThreshold": 0});
        let listener = json!([{"name": "main", "port": port, "protocol": protocol}]);
        let gateway = manifest::gateway_with(name, listener);
        api.apply_all(&[
            gateway.clone(),
            backend,
            manifest::route_to_backend(route, name, name, "main", name),
        ]);
        api.wait_condition(&gateway, "Programmed", "True");
        Service { name, port }
    }

    /// Waits until every node reports a server as `Up` or `Down`.
    fn wait(&self, cluster: &Cluster, server: SocketAddr, wanted: &str) {
        let (route, place) = (namespace::qualified(self.name), server.to_string());
        for index in NODES {
            wait::until(
                &format!("{} at {place} is {wanted} for node {index}", self.name),
                || {
                    let all = cluster.api(index).list(HEALTHS, 100)?;
                    let mut own = all.iter().filter(|health| health["spec"]["route"] == route.as_str());
                    let own = own.find(|health| health["spec"]["endpoint"] == place.as_str());
                    let status = &own.ok_or_else(|| format!("{route} has none at {place}"))?["status"];
                    if status["health"] == wanted {
                        Ok(())
                    } else {
                        Err(status.to_string())
                    }
                },
            );
        }
    }

    /// Waits until traffic passes every node; neither a bound listener nor an `Up` status proves that the table is
    /// active.
    fn wait_serving(&self, cluster: &Cluster, ask: impl Fn(SocketAddr) -> Result<String, String>) {
        for index in NODES {
            wait::until(&format!("{} through node {index}", self.name), || {
                ask(cluster.listener(index, self.port)).map(drop)
            });
        }
    }

    /// Asserts that new sessions succeed through every node.
    fn serves(&self, cluster: &Cluster, rounds: usize, ask: impl Fn(SocketAddr) -> Result<String, String>) {
        for round in 0..rounds {
            for index in NODES {
                let answer = ask(cluster.listener(index, self.port));
                assert!(
                    answer.is_ok(),
                    "{} in round {round} through node {index}: {answer:?}",
                    self.name
                );
            }
        }
    }
}

fn ping(server: SocketAddr) -> Result<String, String> {
    redis::ask(server, &["ping"])
}

fn visit(server: SocketAddr) -> Result<String, String> {
    program::run(program::command("curl").args(["--silent", "--show-error", "--fail", &format!("http://{server}/")]))
}

/// Sends one datagram, because a retry would hide a loss.
fn look_up(server: SocketAddr) -> Result<String, String> {
    named::dig(server, &["who.example.test", "TXT", "+notcp", "+time=10", "+tries=1"])
}

pub(crate) fn stopped_servers_fail_no_new_session(cluster: &Cluster) {
    let place = |number| SocketAddr::from((cluster.addresses().endpoint(number), cluster.free_port()));
    let mut caches = [0, 1, 2].map(|number| Redis::start(cluster.addresses().endpoint(number), cluster.free_port()));
    let mut pages = [0, 1, 2].map(|number| Nginx::labelled("page", place(number)));
    let mut names = [(); 3].map(|()| Named::start("checked"));
    let (cached, paged, named) = (
        caches.each_ref().map(Redis::address),
        pages.each_ref().map(Nginx::address),
        names.each_ref().map(Named::address),
    );
    let cache = Service::apply(cluster, "redis", &cached, json!({"type": "Redis"}));
    let page = Service::apply(cluster, "nginx", &paged, json!({"type": "HTTP"}));
    let by_name = json!({"type": "DNS", "dns": {"name": ZONE}});
    let name = Service::apply_by(cluster, ("UDP", "UDPRoute"), "dns", &named, by_name);
    cache.wait_serving(cluster, ping);
    page.wait_serving(cluster, visit);
    name.wait_serving(cluster, look_up);
    for (lost, signal) in [(0, Signal::TERM), (1, Signal::KILL)] {
        caches[lost].end(signal);
        cache.serves(cluster, 10, ping);
        pages[lost].end(signal);
        page.serves(cluster, 10, visit);
        names[lost].end(signal);
        name.serves(cluster, 10, look_up);
        cache.wait(cluster, cached[lost], "Down");
        page.wait(cluster, paged[lost], "Down");
        name.wait(cluster, named[lost], "Down");
    }
    cache.wait(cluster, cached[2], "Up");
    page.wait(cluster, paged[2], "Up");
    name.wait(cluster, named[2], "Up");
    cache.serves(cluster, 1, ping);
    page.serves(cluster, 1, visit);
    name.serves(cluster, 1, look_up);
}

pub(crate) fn writes_follow_the_postgres_primary(cluster: &Cluster) {
    let mut primary = Postgres::start(cluster.addresses().endpoint(0));
    let login = json!({"username": "monitor", "password": "secret"});
    cluster.api(0).apply(&manifest::check_secret("login", &login));
    let user = primary.psql(primary.address(), "create role monitor login password 'secret'");
    assert_eq!(user.as_deref(), Ok(""));
    let standby = primary.start_standby(cluster.addresses().endpoint(1));
    let [first, second] = [primary.address(), standby.address()];
    let apply = |name, active| Service::apply(cluster, name, &[first, second], active);
    let of_role = |role: &str| json!({"type": "PostgreSQL", "role": role, "secretRef": {"name": "login"}});
    let mut spare = primary.start_standby(cluster.addresses().endpoint(2));
    let all = [first, second, spare.address()];
    let readers = Service::apply(cluster, "readers", &all, json!({"type": "PostgreSQL"}));
    let writers = apply("writers", of_role("Primary"));
    let followers = apply("followers", of_role("Replica"));
    writers.wait(cluster, second, "Down");
    followers.wait(cluster, first, "Down");
    let is_standby = |wanted: &'static str| {
        let standby = &standby;
        move |server| match standby.psql(server, "select pg_is_in_recovery()") {
            Ok(answer) if answer == wanted => Ok(answer),
            other => Err(format!("{other:?}")),
        }
    };
    readers.wait_serving(cluster, |server| standby.psql(server, "select 1"));
    writers.wait_serving(cluster, is_standby("f"));
    writers.serves(cluster, 3, is_standby("f"));
    followers.wait_serving(cluster, is_standby("t"));
    followers.serves(cluster, 3, is_standby("t"));

    // A smart shutdown keeps open sessions and refuses new ones.
    let mut client = standby.psql_session(spare.address());
    client.send("set application_name to 'patient';");
    let patient = "select application_name from pg_stat_activity where application_name = 'patient'";
    wait::until("the client is there", || match standby.psql(spare.address(), patient) {
        Ok(name) if name == "patient" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    spare.signal(Signal::TERM);
    readers.wait(cluster, all[2], "Down");
    readers.serves(cluster, 3, |server| standby.psql(server, "select 1"));
    client.send("select 'to the end';");
    assert_eq!(client.finish().as_deref(), Ok("to the end"));
    spare.end(Signal::TERM);
    primary.end(Signal::KILL);
    readers.serves(cluster, 3, is_standby("t"));
    writers.wait(cluster, first, "Down");
    standby.promote();
    writers.wait(cluster, second, "Up");
    writers.wait_serving(cluster, is_standby("f"));
    writers.serves(cluster, 3, is_standby("f"));
    followers.wait(cluster, second, "Down");
    readers.wait(cluster, second, "Up");
}

#[test]
fn firewalled_servers_fail_no_new_session() {
    let cluster = Cluster::start_in_boxes(&["connect_timeout=\"500ms\""], 40_000..=49_999);
    let endpoint = |number| cluster.addresses().endpoint(number);
    // One of each kind at the address that will be cut off, another one elsewhere.
    let caches = [0, 1].map(|number| Redis::start(endpoint(number), cluster.free_port()));
    let pages = [0, 1].map(|number| Nginx::labelled("page", (endpoint(number), cluster.free_port()).into()));
    let names = [0, 1].map(|number| Named::start_on("checked", endpoint(number)));
    let primary = Postgres::start(endpoint(0));
    let standby = primary.start_standby(endpoint(1));
    let maria = MariaDb::start(endpoint(2), cluster.free_port());
    let apply = |name, places: [SocketAddr; 2], active| (Service::apply(&cluster, name, &places, active), places);
    let by_name = json!({"type": "DNS", "dns": {"name": ZONE}});
    let services = [
        apply("redis", caches.each_ref().map(Redis::address), json!({"type": "Redis"})),
        apply("nginx", pages.each_ref().map(Nginx::address), json!({"type": "HTTP"})),
        apply(
            "postgres",
            [primary.address(), standby.address()],
            json!({"type": "PostgreSQL"}),
        ),
        apply("dns", names.each_ref().map(Named::address), by_name),
    ];
    let database = Service::apply(&cluster, "mysql", &[maria.address()], json!({"type": "MySQL"}));
    // By now MariaDB would have blocked the nodes if their probes aborted the handshake.
    wait::until("every node to have probed MariaDB often", || {
        let counted = maria.sql("show global status like 'Aborted_connects'")?;
        let count = counted
            .split_whitespace()
            .nth(1)
            .and_then(|count| count.parse::<u32>().ok());
        if count >= Some(30) { Ok(()) } else { Err(counted) }
    });
    database.wait(&cluster, maria.address(), "Up");
    let select = |server| standby.psql(server, "select 1");
    let look_up_by_tcp = |server| named::dig(server, &["who.example.test", "TXT", "+tcp", "+time=10", "+tries=1"]);
    let serve = |rounds| {
        services[0].0.serves(&cluster, rounds, ping);
        services[1].0.serves(&cluster, rounds, visit);
        services[2].0.serves(&cluster, rounds, select);
        services[3].0.serves(&cluster, rounds, look_up_by_tcp);
    };
    services[0].0.wait_serving(&cluster, ping);
    services[1].0.wait_serving(&cluster, visit);
    services[2].0.wait_serving(&cluster, select);
    services[3].0.wait_serving(&cluster, look_up_by_tcp);

    for index in NODES {
        let mut lines = "nft add table ip cut\n\
                         nft add chain ip cut out '{ type filter hook output priority 0; }'\n"
            .to_owned();
        for lost in [endpoint(0), endpoint(2)] {
            lines += &format!("nft add rule ip cut out ip daddr {lost} drop\n");
        }
        cluster.in_box(index, &lines);
    }
    serve(3);
    for (service, places) in &services {
        service.wait(&cluster, places[0], "Down");
    }
    database.wait(&cluster, maria.address(), "Down");
    serve(1);
    for index in NODES {
        cluster.in_box(index, "nft delete table ip cut");
    }
    for (service, places) in &services {
        service.wait(&cluster, places[0], "Up");
        service.wait(&cluster, places[1], "Up");
    }
    database.wait(&cluster, maria.address(), "Up");
}

pub(crate) fn health_checks_send_proxy_headers(cluster: &Cluster) {
    let place = SocketAddr::from((cluster.addresses().endpoint(0), cluster.free_port()));
    let behind =
        format!("frontend behind\n  bind {place} accept-proxy\n  mode http\n  http-request return status 200\n");
    let _haproxy = HaProxy::start(&behind, place);
    let headed = ["V1", "V2"].map(|version| {
        let name = if version == "V1" { "first" } else { "second" };
        let policy = json!({"proxyProtocol": {"version": version}});
        cluster
            .api(0)
            .apply(&manifest::backend_traffic_policy(name, "TCPRoute", name, policy));
        Service::apply(cluster, name, &[place], json!({"type": "HTTP"}))
    });
    let bare = Service::apply(cluster, "bare", &[place], json!({"type": "HTTP"}));
    bare.wait(cluster, place, "Down");
    for service in headed {
        service.wait(cluster, place, "Up");
        // `Up` is also the initial state, so check that each node's last probe passed.
        wait::until("every node's probe to pass", || {
            let all = cluster.api(0).list(HEALTHS, 100)?;
            let route = namespace::qualified(service.name);
            let own = all.iter().find(|health| health["spec"]["route"] == route.as_str());
            let one = cluster.api(0).read(own.ok_or("it is not checked")?);
            let nodes = one["status"]["nodes"].as_array().cloned().unwrap_or_default();
            let passed = nodes.iter().filter(|node| node["lastProbe"]["passed"] == true).count();
            if passed == NODES.len() {
                Ok(())
            } else {
                Err(one["status"].to_string())
            }
        });
    }
}
