//! Promise: with `scope: Cluster`, three proxies together admit no more than a limit and at least 90 % of it, wherever the
//! traffic arrives. Least connections counts the connections of every node.
//!
//! See docs/tasks/cluster-limits.md. `chaos-tests/simulation/tests/limits.rs` checks the deadlines, and the loss of a node.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use guideway_chaos_tests::workload::datagrams;
use guideway_chaos_tests::workload::flow_group::LabelledEndpoint;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, namespace, wait};
use serde_json::{Value, json};

pub(crate) const LIMIT: usize = 100;
pub(crate) const ALL: [usize; 3] = [0, 1, 2];

const ROUNDS: &str = "guideway_dataplane_cluster_limit_rounds_total";

/// Attempts in flight. Forwarding nodes cannot admit more at the same moment, which keeps them within 10 %.
const CLIENTS: usize = 10;

/// Makes 300 attempts at 1 000 a second, and returns the connections that were admitted.
pub(crate) fn offer<T: Send>(open: impl Fn(usize) -> io::Result<T> + Sync) -> Vec<T> {
    let (start, next) = (Instant::now(), AtomicU32::new(0));
    let client = || {
        let attempts = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let admitted = attempts.take_while(|attempt| *attempt < 300).filter_map(|attempt| {
            #[expect(clippy::disallowed_methods, reason = "paces the clients")]
            std::thread::park_timeout(Duration::from_millis(attempt.into()).saturating_sub(start.elapsed()));
            open(attempt as usize).ok()
        });
        admitted.collect::<Vec<T>>()
    };
    std::thread::scope(|scope| {
        let clients = [(); CLIENTS].map(|()| scope.spawn(client));
        let admitted = clients.into_iter().map(|client| client.join().expect("a client"));
        admitted.flatten().collect()
    })
}

/// A TCP route with two endpoints.
pub(crate) struct Service<'a> {
    name: &'a str,
    port: u16,
    endpoints: [Endpoint; 2],
}

impl Service<'_> {
    /// `connection` goes into a ClientTrafficPolicy, and `backend` into a BackendTrafficPolicy.
    pub(crate) fn start<'a>(cluster: &Cluster, name: &'a str, connection: Value, backend: Value) -> Service<'a> {
        let endpoints = [("a", 0), ("b", 1)];
        let endpoints = endpoints.map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
        let port = cluster.free_port();
        let gateway = manifest::gateway_with(name, json!([{"name": name, "protocol": "TCP", "port": port}]));
        cluster.api(0).apply_together(&[
            manifest::backend(name, &endpoints.each_ref().map(Endpoint::address)),
            gateway.clone(),
            manifest::route_to_backend("TCPRoute", name, name, name, name),
            manifest::client_traffic_policy(name, name, json!({"connection": connection})),
            manifest::backend_traffic_policy(name, "TCPRoute", name, backend),
        ]);
        cluster.api(0).wait_condition(&gateway, "Programmed", "True");
        Service { name, port, endpoints }
    }

    pub(crate) fn limited(cluster: &Cluster) -> Service<'static> {
        let limit = json!({"connectionLimit": {"value": LIMIT, "scope": "Cluster"}});
        Service::start(cluster, "limited", limit, json!({}))
    }

    fn open(&self, cluster: &Cluster, node: usize, client: u8) -> io::Result<Session> {
        Session::open(cluster.listener(node, self.port), cluster.addresses().client(client))
    }

    /// One client's attempts, through these nodes in turn.
    pub(crate) fn offer(&self, cluster: &Cluster, nodes: &[usize]) -> Vec<Session> {
        let listeners: Vec<_> = nodes.iter().map(|node| cluster.listener(*node, self.port)).collect();
        let client = cluster.addresses().client(0);
        offer(|attempt| Session::open(listeners[attempt % listeners.len()], client))
    }

    /// Offers connections until exactly `count` are open. More is a failure.
    pub(crate) fn fill(&self, cluster: &Cluster, nodes: &[usize], count: usize) -> Vec<Session> {
        let mut open = Vec::new();
        wait::until(&format!("{count} connections on {}", self.name), || {
            open.extend(self.offer(cluster, nodes));
            (open.len() >= count).then_some(()).ok_or(open.len().to_string())
        });
        open.extend(self.offer(cluster, nodes));
        assert_eq!(open.len(), count, "{} through {nodes:?}", self.name);
        open
    }
}

pub(crate) fn limits_hold_wherever_traffic_arrives(cluster: &Cluster) {
    let hourly = json!({"connections": 1, "unit": "Hour", "burst": LIMIT});
    let connections = |field: &str| json!({"connectionLimit": {field: LIMIT, "scope": "Cluster"}});
    let rate = |field: &str| json!({"rateLimit": {field: hourly, "scope": "Cluster"}});
    let breaker = json!({"perEndpoint": {"maxConnections": LIMIT / 2}, "maxPendingRequests": 0, "scope": "Cluster"});
    for (kind, connection, backend, reason) in [
        ("listener", connections("value"), json!({}), "connection_limit"),
        ("client", connections("perClient"), json!({}), "connection_limit"),
        ("route", connections("perRoute"), json!({}), "connection_limit"),
        ("rate", rate("listener"), json!({}), "rate_limited"),
        ("client-rate", rate("client"), json!({}), "rate_limited"),
        (
            "endpoint",
            json!({}),
            json!({"circuitBreaker": breaker}),
            "endpoint_limit",
        ),
    ] {
        for nodes in [&ALL[..], &[2]] {
            let name = format!("{kind}-{}", nodes.len());
            let service = Service::start(cluster, &name, connection.clone(), backend.clone());
            let mut open = service.offer(cluster, nodes);
            assert!((90..=LIMIT).contains(&open.len()), "{name}: {}", open.len());
            open[0].echo("admitted").expect("an echo");
            let labels = [("route", &*namespace::qualified(&name)), ("reason", reason)];
            cluster.wait_sample(nodes, "guideway_dataplane_sessions_closed_total", &labels, |sum| {
                sum >= 200.0
            });
            if kind.starts_with("client") {
                service.open(cluster, 1, 1).expect("another client is admitted");
            }
        }
    }
}

pub(crate) fn node_scope_admits_the_limit_on_each_node(cluster: &Cluster) {
    let service = Service::start(cluster, "each", json!({"connectionLimit": {"value": 50}}), json!({}));
    assert_eq!(service.offer(cluster, &ALL).len(), 150);
    let rounds = cluster.sample(&ALL, ROUNDS, &[]);
    assert_eq!(rounds, 0.0, "nothing is exchanged without the scope Cluster");
}

pub(crate) fn queued_connection_gets_slot_from_another_node(cluster: &Cluster) {
    let backend = json!({
        "circuitBreaker": {"perEndpoint": {"maxConnections": 1}, "scope": "Cluster"},
        "loadBalancer": {"type": "RoundRobin"},
        "timeout": {"tcp": {"connectTimeout": "25s"}},
    });
    let service = Service::start(cluster, "queue", json!({}), backend);
    let open = [(); 2].map(|()| service.open(cluster, 1, 0).expect("a free endpoint"));
    let (listener, client) = (cluster.listener(2, service.port), cluster.addresses().client(0));
    let queued = std::thread::spawn(move || Session::open(listener, client));
    cluster.wait_sample(&[2], "guideway_dataplane_sessions_waiting", &[], |sum| sum == 1.0);
    assert!(!queued.is_finished());
    drop(open);
    queued.join().expect("a client").expect("a freed slot");
}

pub(crate) fn standby_overflow_waits_for_the_whole_limit(cluster: &Cluster) {
    let breaker = json!({"circuitBreaker": {"perEndpoint": {"maxConnections": 30}, "scope": "Cluster"}});
    let service = Service::start(cluster, "overflow", json!({}), breaker);
    let mut backend = manifest::backend("overflow", &service.endpoints.each_ref().map(Endpoint::address));
    backend["spec"]["endpoints"][1]["backup"] = json!(true);
    backend["spec"]["standby"] = json!({"overflow": true});
    cluster.api(0).apply(&backend);
    wait::until("the primary endpoint is full before the standby gets any", || {
        let open: io::Result<Vec<Session>> = (0..31).map(|_| service.open(cluster, 2, 0)).collect();
        let open = open.map_err(|error| error.to_string())?;
        let labels: String = open.iter().map(Session::label).collect();
        (labels == "a".repeat(30) + "b").then_some(()).ok_or(labels)
    });
}

pub(crate) fn rate_limit_counts_the_udp_flows_of_every_node(cluster: &Cluster) {
    let name = "flows";
    let (endpoint, port) = (
        LabelledEndpoint::start("a", cluster.addresses().endpoint(0)),
        cluster.free_port(),
    );
    let gateway = manifest::gateway_with(name, json!([{"name": name, "protocol": "UDP", "port": port}]));
    let rate = json!({"listener": {"connections": 1, "unit": "Hour", "burst": 30}, "scope": "Cluster"});
    cluster.api(0).apply_together(&[
        manifest::backend(name, &[endpoint.address()]),
        gateway.clone(),
        manifest::route_to_backend("UDPRoute", name, name, name, name),
        manifest::client_traffic_policy(name, name, json!({"connection": {"rateLimit": rate}})),
    ]);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");
    let mut sockets = Vec::new();
    for (node, refused) in [(2, 10.0), (0, 40.0)] {
        // A flow does not wait for the peers, so their reports must have arrived.
        let rounds = cluster.sample(&[node], ROUNDS, &[]);
        cluster.wait_sample(&[node], ROUNDS, &[], |sum| sum >= rounds + 5.0);
        for _ in 0..40 {
            let socket =
                datagrams::client(cluster.listener(node, port), cluster.addresses().client(0)).expect("a socket");
            socket.send(b"first").expect("a datagram");
            sockets.push(socket);
        }
        let dropped = "guideway_dataplane_datagrams_dropped_total";
        cluster.wait_sample(&[node], dropped, &[("reason", "rate_limited")], |sum| sum == refused);
    }
}

pub(crate) fn least_connections_counts_every_node(cluster: &Cluster) {
    let balancer = json!({"loadBalancer": {"type": "LeastConnections", "scope": "Cluster"}});
    let service = Service::start(cluster, "least", json!({}), balancer);
    let open = |node: usize, count: usize| -> Vec<Session> {
        let sessions = (0..count).map(|_| service.open(cluster, node, 0).expect("a session"));
        sessions.collect()
    };
    let mut kept = open(0, 40);
    kept.retain(|session| session.label() == "a");
    assert_eq!(kept.len(), 20);
    // By its own count, node 1 would alternate.
    wait::until("node 1 fills the idle endpoint", || {
        let sessions = open(1, 10);
        let labels: Vec<&str> = sessions.iter().map(Session::label).collect();
        (labels == ["b"; 10]).then_some(()).ok_or(labels.join(" "))
    });
}
