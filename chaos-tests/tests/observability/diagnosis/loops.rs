//! Routes that lead back to their own listeners.

use std::net::SocketAddr;

use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::{Value, json};

use super::case::HEALTHY;

const NODES: [usize; 3] = [0, 1, 2];

pub(crate) fn forwarding_loops_are_broken_and_named(cluster: &Cluster) {
    let (api, from) = (cluster.api(0), cluster.addresses().client(0));
    let server = Endpoint::start("server", cluster.addresses().endpoint(0));
    let echo = DatagramEndpoint::start(cluster.addresses().endpoint(1), false);
    let [own, ping, pong, mixed] = [(); 4].map(|()| cluster.free_port());
    let at = |node, port| cluster.listener(node, port);
    let routes = [
        route(cluster, "own", ("UDP", own), &[at(0, own)]),
        route(cluster, "ping", ("TCP", ping), &[at(1, pong)]),
        route(cluster, "pong", ("TCP", pong), &[at(2, ping)]),
        route(cluster, "mixed", ("UDP", mixed), &[at(1, mixed), echo.address()]),
    ];
    for (route, endpoint) in routes.iter().zip([at(0, own), at(1, pong), at(2, ping), at(1, mixed)]) {
        let found = api.wait_parent_condition(route, HEALTHY, "False", "ForwardingLoop");
        assert!(found.message.contains(&endpoint.to_string()), "{}", found.message);
    }
    cluster.wait_caught_up(&NODES);

    let client = datagrams::client(at(0, own), from).expect("a socket");
    client.send(b"around").expect("send");
    let dropped = "guideway_dataplane_datagrams_dropped_total";
    cluster.wait_sample(&[0], dropped, &[("reason", "no_endpoint")], |count| count == 1.0);
    assert!(!matches!(traffic::ask(at(0, ping), from), Ok(Answer::Label(_))));
    // The share of the looping endpoint goes to the other one, directly.
    let clients = [(); 20].map(|()| datagrams::client(at(0, mixed), from).expect("a socket"));
    for client in &clients {
        datagrams::ask(client, b"hello", |answer| answer == b"hello").expect("an echo");
    }
    let accepted = "guideway_dataplane_sessions_accepted_total";
    cluster.wait_sample(&NODES, accepted, &[], |count| count == 21.0);

    // A chain of listeners is no loop.
    api.apply(&manifest::backend("pong", &[server.address()]));
    cluster.wait_traffic(&NODES, ping, "the chain is served", |answer| {
        matches!(answer, Answer::Label(_))
    });
    // The first tries may have been refused, and only more traffic clears that diagnosis soon.
    wait::until("the route is healthy", || {
        for node in NODES {
            traffic::ask(at(node, ping), from).expect("an answer");
        }
        let conditions = api.read(&routes[2])["status"]["parents"][0]["conditions"].take();
        let is_healthy = |condition: &Value| condition["type"] == HEALTHY && condition["status"] == "True";
        let found = conditions.as_array().is_some_and(|all| all.iter().any(is_healthy));
        found.then_some(()).ok_or_else(|| conditions.to_string())
    });
}

/// Applies a Gateway, a Backend and a route of one name, and returns the route.
fn route(cluster: &Cluster, name: &str, (protocol, port): (&str, u16), endpoints: &[SocketAddr]) -> Value {
    let gateway = manifest::gateway_with(name, json!([{"name": name, "protocol": protocol, "port": port}]));
    let route = manifest::route_to_backend(&format!("{protocol}Route"), name, name, name, name);
    let api = cluster.api(0);
    api.apply_all(&[manifest::backend(name, endpoints), route.clone(), gateway.clone()]);
    api.wait_condition(&gateway, "Programmed", "True");
    route
}
