//! Round robin and least connections.

use std::net::UdpSocket;

use guideway_chaos_tests::workload::datagrams;
use guideway_chaos_tests::workload::flow_group::LabelledEndpoint;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, manifest, namespace, wait};
use serde_json::json;

use super::{greeter, responder, serve, wait_pins, wait_reason};

/// Serves the endpoints `light` and `heavy`, with the weights 1 and 3.
fn serve_weighted(cluster: &Cluster, algorithm: &str) -> (u16, [Endpoint; 2]) {
    let endpoints = [("light", 0), ("heavy", 1)];
    let endpoints = endpoints.map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    let backend = manifest::weighted_backend("weighted", endpoints.iter().map(Endpoint::address).zip([1, 3]));
    let port = serve(cluster, "TCP", backend, json!({"loadBalancer": {"type": algorithm}}));
    (port, endpoints)
}

pub(crate) fn round_robin_follows_the_weights_exactly(cluster: &Cluster) {
    let (port, _endpoints) = serve_weighted(cluster, "RoundRobin");
    let order: Vec<String> = (0..40).map(|_| greeter(cluster, 0, port, 0)).collect();
    for turn in order.chunks(4) {
        assert_eq!(turn.iter().filter(|label| *label == "light").count(), 1, "{order:?}");
    }
}

pub(crate) fn least_connections_prefers_the_idle_endpoint(cluster: &Cluster) {
    let (port, _endpoints) = serve_weighted(cluster, "LeastConnections");
    let open = || Session::open(cluster.listener(0, port), cluster.addresses().client(0)).expect("a session");
    let mut sessions: Vec<Session> = (0..40).map(|_| open()).collect();
    wait_reason(cluster, "weighted", "leastconnections");
    sessions.retain(|session| session.label() == "heavy");
    assert_eq!(sessions.len(), 30);
    wait::until("the other sessions have ended", || {
        match cluster.api(0).list(&namespace::path("sessions"), 500)?.len() {
            30 => Ok(()),
            count => Err(format!("{count} sessions")),
        }
    });
    let next: Vec<Session> = (0..10).map(|_| open()).collect();
    assert_eq!(next.iter().map(Session::label).collect::<Vec<_>>(), ["light"; 10]);
}

#[test]
fn algorithm_placements_survive_node_loss() {
    const CLIENTS: u8 = 24;
    let mut cluster = Cluster::start();
    let ips = [0, 1, 2].map(|number| cluster.addresses().endpoint(number));
    let by_udp = ips.map(|ip| LabelledEndpoint::start(&ip.to_string(), ip));
    let by_tcp = ips.map(|ip| Endpoint::start(&ip.to_string(), ip));
    let backend = manifest::backend("flows", &by_udp.each_ref().map(LabelledEndpoint::address));
    let policy = json!({"loadBalancer": {"type": "LeastConnections"}, "udp": {"idleTimeout": "1h"}});
    let udp = serve(&cluster, "UDP", backend, policy);
    let backend = manifest::backend("clients", &by_tcp.each_ref().map(Endpoint::address));
    let policy = json!({"loadBalancer": {"type": "RoundRobin"}, "affinity": {"type": "ClientIP"}});
    let tcp = serve(&cluster, "TCP", backend, policy);

    let socket = |client| datagrams::client(cluster.listener(0, udp), cluster.addresses().client(client));
    let sockets: Vec<UdpSocket> = (0..CLIENTS).map(|client| socket(client).expect("a socket")).collect();
    let homes = |cluster: &Cluster, node: usize, client: u8| {
        let flow = responder(&sockets[usize::from(client)], cluster.listener(node, udp));
        [flow, greeter(cluster, node, tcp, client)]
    };
    let before: Vec<[String; 2]> = (0..CLIENTS).map(|client| homes(&cluster, 0, client)).collect();
    for side in [0, 1] {
        let at_first = before.iter().filter(|home| home[side] == ips[0].to_string());
        assert_eq!(at_first.count(), 8, "{before:?}");
    }
    wait_pins(&cluster, 1, 2 * usize::from(CLIENTS));

    cluster.kill(0);
    cluster.leader(&[1, 2]);
    // In the opposite order, so that the algorithm alone would place them differently.
    for client in (0..CLIENTS).rev() {
        assert_eq!(
            homes(&cluster, 1, client),
            before[usize::from(client)],
            "client {client}"
        );
    }
}
