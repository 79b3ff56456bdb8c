//! Promise: `guideway rebalance` closes little more than the fewest connections that bring each endpoint within 10 % of its share, idle
//! ones first and at its pace. It stops for errors and for affinity, and can be cancelled. The simulation covers the loss of the leader.
//!
//! Needs Mosquitto, as Debian packages it.

use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::mosquitto::{self, Mosquitto};
use guideway_chaos_tests::workload::reconnecting::{Busy, Reconnecting};
use guideway_chaos_tests::workload::stream::Stream;
use guideway_chaos_tests::{Cluster, Endpoint, descriptors, manifest, namespace, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];
const LABELS: [&str; 3] = ["red", "green", "blue"];

/// The route `app`, without health checks.
struct Service<'a> {
    cluster: &'a Cluster,
    cli: CommandLine,
    port: u16,
}

impl Service<'_> {
    fn start(cluster: &Cluster) -> Service<'_> {
        descriptors::allow_all();
        let (cli, port) = (CommandLine::new(cluster.kubeconfig()), cluster.free_port());
        Service { cluster, cli, port }
    }

    fn endpoints(&self) -> [Endpoint; 3] {
        [0, 1, 2].map(|number| Endpoint::start(LABELS[usize::from(number)], self.cluster.addresses().endpoint(number)))
    }

    /// Sets the endpoints, and waits until every node serves them.
    fn serve(&self, endpoints: &[SocketAddr]) {
        let endpoints: Vec<String> = endpoints.iter().map(|endpoint| format!("--to {endpoint}")).collect();
        let (port, endpoints) = (self.port, endpoints.join(" "));
        self.cli
            .must(&format!("expose app --port {port} {endpoints} --check none"));
    }

    /// Clients that use the nodes in turn.
    fn clients(&self, count: usize, busy: Busy, greet: fn(&TcpStream, usize) -> io::Result<String>) -> Reconnecting {
        let mut listeners = NODES
            .map(|node| self.cluster.listener(node, self.port))
            .into_iter()
            .cycle();
        let sources: Vec<_> = (0..20).map(|number| self.cluster.addresses().client(number)).collect();
        Reconnecting::start(count, busy, move |index| {
            let source = SocketAddr::from((sources[index % sources.len()], 0));
            let stream = Stream::connect(listeners.next().expect("a cycle"), source)?;
            let label = greet(&stream, index)?;
            Ok((stream, label))
        })
    }

    /// Connects clients to the first endpoint, and then adds the others.
    fn skewed(&self, count: usize, endpoints: &[SocketAddr]) -> Reconnecting {
        self.serve(&endpoints[..1]);
        let clients = self.clients(count, Busy::default(), |stream, _| {
            let mut label = String::new();
            match BufReader::new(stream).read_line(&mut label)? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                _ => Ok(label.trim_end().to_owned()),
            }
        });
        self.serve(endpoints);
        clients
    }

    fn broker(&self, number: u8) -> Mosquitto {
        let address = self.cluster.addresses().endpoint(number);
        Mosquitto::start(address, self.cluster.addresses().free_port())
    }

    /// [`Service::skewed`] for MQTT clients.
    fn skewed_mqtt(&self, count: usize, busy: Busy, brokers: &[Mosquitto]) -> Reconnecting {
        self.serve(&[brokers[0].address()]);
        let clients = self.clients(count, busy, |stream, index| {
            mosquitto::log_in(stream, &format!("client-{index}")).map(|()| String::new())
        });
        self.serve(&brokers.iter().map(Mosquitto::address).collect::<Vec<_>>());
        clients
    }

    /// Waits until the Rebalance has this reason, and returns its status.
    fn wait_for(&self, node: usize, reason: &str) -> Value {
        wait::until(&format!("the Rebalance has the reason {reason}"), || {
            let path = &namespace::path("rebalances/tcproute-app");
            let status = self
                .cluster
                .api(node)
                .get(path)
                .map_err(|error| error.to_string())?
                .json()["status"]
                .take();
            (status["reason"] == reason)
                .then(|| status.clone())
                .ok_or_else(|| status.to_string())
        })
    }

    /// Waits until the route's table gives its endpoints equal shares again.
    fn wait_for_own_weights(&self) {
        wait::until("steering has ended", || {
            let endpoints = self.cli.json("pools")["items"][0]["status"]["endpoints"].take();
            let rows = endpoints
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|endpoint| endpoint["rows"].as_u64());
            let is_even = rows
                .clone()
                .max()
                .zip(rows.min())
                .is_some_and(|(most, least)| most - least <= 1);
            is_even.then_some(()).ok_or_else(|| endpoints.to_string())
        });
    }

    fn assert_events(&self, reasons: &[&str]) {
        let events = self.cli.must("get events").out;
        for reason in reasons {
            let is_on_route = |line: &str| line.contains(reason) && line.to_lowercase().contains("tcproute/app");
            assert!(events.lines().any(is_on_route), "{reason}:\n{events}");
        }
    }
}

pub(crate) fn mqtt_clients_spread_with_few_closes(cluster: &Cluster) {
    const MINIMUM: usize = 3000 - 1100;
    let service = Service::start(cluster);
    let (cli, brokers) = (&service.cli, [0, 1, 2].map(|number| service.broker(number)));
    let busy = Busy {
        clients: 100,
        ping: mosquitto::PINGREQ,
    };
    let clients = service.skewed_mqtt(3000, busy, &brokers);

    let preview = cli.must("rebalance tcproute/app --dry-run").out;
    let rows: Vec<Vec<&str>> = preview
        .lines()
        .map(|line| line.split_whitespace().skip(1).collect())
        .collect();
    assert_eq!(
        rows[1..3],
        [["1000", "3000", "1100", "-1900"], ["1000", "0", "950", "+950"]],
        "{preview}"
    );
    assert!(preview.contains("1900 of 3000 connections would be closed, idle ones first, at most 50 a second"));
    cli.fails(1, "rebalance tcproute/app", "pass --yes");
    assert_eq!((cli.names("rebalances").len(), clients.losses()), (0, 0));

    let start = Instant::now();
    let printed = cli.must("rebalance tcproute/app --yes --rate 150").out;
    // A slow machine only takes longer.
    assert!(
        start.elapsed() >= Duration::from_secs(MINIMUM as u64 / 150),
        "{printed}"
    );
    assert!(
        printed.contains("every endpoint is within 10 % of its share"),
        "{printed}"
    );
    let (seen, closed) = (clients.connected(), clients.losses());
    assert!((MINIMUM..=MINIMUM * 12 / 10).contains(&closed), "{closed}");
    assert!(seen[..busy.clients].iter().all(|client| client.losses == 0));
    wait::until("the brokers have their shares", || {
        let counts = brokers.each_ref().map(Mosquitto::connections);
        let is_balanced = counts.iter().all(|count| (900..=1100).contains(count));
        is_balanced.then_some(()).ok_or_else(|| format!("{counts:?}"))
    });

    assert_eq!(service.wait_for(0, "Balanced")["closed"], closed);
    for (metric, label, expected) in [
        (
            "guideway_dataplane_sessions_closed_total",
            ("reason", "rebalanced"),
            closed,
        ),
        ("guideway_node_rebalances_finished_total", ("result", "balanced"), 1),
    ] {
        (service.cluster).wait_sample(&NODES, metric, &[label], |value| value == expected as f64);
    }
    service.assert_events(&["RebalanceStarted", "Rebalanced"]);
    service.wait_for_own_weights();
    assert!(cli.must("rebalance tcproute/app").out.contains("is balanced"));
    assert_eq!(clients.losses(), closed);
}

pub(crate) fn errors_affinity_and_cancellation_stop_it(cluster: &Cluster) {
    let service = Service::start(cluster);
    let (cli, [red, green, _]) = (&service.cli, service.endpoints());
    let dead = SocketAddr::new(green.address().ip(), service.port);
    let clients = service.skewed(200, &[red.address(), dead]);
    cli.fails(
        6,
        "rebalance tcproute/typo --yes",
        &format!("there is no TCPRoute {}", namespace::qualified("typo")),
    );
    cli.fails(2, "rebalance udproute/app", "a UDPRoute has no connections");
    cli.fails(
        6,
        "rebalance tcproute/app --cancel",
        &format!("no rebalance of TCPRoute {} is running", namespace::qualified("app")),
    );

    cli.fails(1, "rebalance tcproute/app --yes --rate 10", "errors rose");
    assert!(clients.losses() < 90, "it went on to {}", clients.losses());
    assert_eq!(clients.count("red"), 200);
    service.assert_events(&["RebalanceStopped"]);
    service.wait_for_own_weights();

    service.serve(&[red.address(), green.address()]);
    let affinity = json!({"affinity": {"type": "ClientIP"}});
    let policy = manifest::backend_traffic_policy("app", "TCPRoute", "app", affinity);
    service.cluster.api(0).apply(&policy);
    let before = clients.losses();
    let message = "client-IP affinity prevents balance: 90 connections would have to move";
    cli.fails(1, "rebalance tcproute/app --yes", message);
    assert_eq!(clients.losses(), before);
    service.cluster.api(0).delete(&policy);

    clients.hold(true);
    cli.must("rebalance tcproute/app --yes --no-wait --reconnect-timeout 5m");
    assert_eq!(service.wait_for(0, "Reconnecting")["closed"], 20);
    let cancelled = cli.must("rebalance tcproute/app --cancel").out;
    assert!(
        cancelled.contains("cancelled after closing 20 connections"),
        "{cancelled}"
    );
    service.wait_for_own_weights();
    service.assert_events(&["RebalanceCancelled"]);
    cli.fails(
        1,
        "rebalance tcproute/app --yes --reconnect-timeout 1s",
        "check that the clients reconnect",
    );
    assert_eq!(service.wait_for(0, "NotReconnecting")["closed"], 18);
}

pub(crate) fn it_waits_for_slow_start(cluster: &Cluster) {
    let service = Service::start(cluster);
    let (api, [red, green, _]) = (service.cluster.api(0), service.endpoints());
    let clients = service.skewed(20, &[red.address()]);
    let mut backend = manifest::backend("app", &[red.address(), green.address()]);
    backend["spec"]["healthCheck"] = json!({"slowStart": {"window": "1h"}});
    api.apply(&backend);
    service.cli.must("rebalance tcproute/app --yes --no-wait");
    let status = service.wait_for(0, "SlowStart");
    assert_eq!((&status["endpoints"][1]["target"], clients.losses()), (&json!(10), 0));
    api.apply(&manifest::backend("app", &[red.address(), green.address()]));
    service.wait_for(0, "Balanced");
    assert_eq!(clients.count("green"), 9);
}

pub(crate) fn least_connections_and_round_robin_are_steered(cluster: &Cluster) {
    let service = Service::start(cluster);
    let endpoints = service.endpoints();
    for algorithm in ["RoundRobin", "LeastConnections"] {
        // The connections predate the policy, so least connections has not counted them.
        let clients = service.skewed(45, &endpoints.each_ref().map(Endpoint::address));
        let balancer = json!({"loadBalancer": {"type": algorithm}});
        let policy = manifest::backend_traffic_policy("app", "TCPRoute", "app", balancer);
        service.cluster.api(0).apply(&policy);
        service.cli.must("rebalance tcproute/app --yes --tolerance 35");
        let counts = LABELS.map(|label| clients.count(label));
        assert!(
            counts.iter().all(|count| (10..=20).contains(count)),
            "{algorithm}: {counts:?}"
        );
        assert!(
            (25..=30).contains(&clients.losses()),
            "{algorithm}: {}",
            clients.losses()
        );
        service.cluster.api(0).delete(&policy);
    }
}
