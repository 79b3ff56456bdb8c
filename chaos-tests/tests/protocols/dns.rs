//! Promise: DNS works over UDP and TCP on one port, flows end as their policy says, and 10 000 concurrent clients get a
//! flow each.
//!
//! Needs BIND: named and dig, as Debian packages them.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_chaos_tests::named::{Named, dig};
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::{Cluster, descriptors, manifest, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];
const CLOSED: &str = "guideway_dataplane_sessions_closed_total";
const ACTIVE: &str = "guideway_dataplane_sessions_active";

/// Concurrent clients, each with its own socket.
const CLIENTS: usize = 10_000;

pub(crate) fn dns_by_udp_and_tcp_on_one_port(cluster: &Cluster) {
    let servers = ["first", "second"].map(Named::start);
    let port = cluster.free_port();
    let api = cluster.api(0);
    let gateway = gateway("dns", &[("udp", "UDP", port), ("tcp", "TCP", port)]);
    api.apply(&gateway);
    api.apply(&manifest::backend("dns", &[servers[0].address()]));
    for (kind, section) in [("UDPRoute", "udp"), ("TCPRoute", "tcp")] {
        let route = manifest::route_to_backend(kind, "dns", "dns", section, "dns");
        api.apply(&route);
        api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
    }
    api.wait_condition(&gateway, "Programmed", "True");
    everywhere(cluster, port, "first");
    for index in NODES {
        let listener = cluster.listener(index, port);
        let long = ["long.example.test", "TXT", "+bufsize=512"];
        let cut = dig(listener, &[long.as_slice(), &["+ignore"]].concat()).expect("an answer");
        assert!(
            cut.contains("flags: qr aa tc"),
            "it does not fit into a datagram: {cut}"
        );
        let whole = dig(listener, &long).expect("an answer");
        assert!(whole.contains("Truncated, retrying in TCP mode"), "{whole}");
        assert!(whole.contains(&"x".repeat(200)), "{whole}");
    }

    // Each query has a new source port, so it is a new flow and reaches the new server.
    api.apply(&manifest::backend("dns", &[servers[1].address()]));
    everywhere(cluster, port, "second");
    many_clients(cluster, &servers[1]);
    flows_follow_their_policy(cluster);
}

fn everywhere(cluster: &Cluster, port: u16, label: &str) {
    for index in NODES {
        let listener = cluster.listener(index, port);
        for transport in ["+notcp", "+tcp"] {
            wait::until(&format!("{label} answers through {listener} {transport}"), || {
                let query = ["who.example.test", "TXT", "+time=1", "+tries=2", transport];
                let answer = dig(listener, &query)?;
                if answer.contains(&format!("\"{label}\"")) {
                    Ok(())
                } else {
                    Err(answer)
                }
            });
        }
    }
}

/// Checks that 10 000 flows are active at once.
fn many_clients(cluster: &Cluster, server: &Named) {
    descriptors::allow_all();
    let port = cluster.free_port();
    route(
        cluster,
        "crowd",
        port,
        &[server.address()],
        json!({"idleTimeout": "1h"}),
    );
    let sockets: Vec<UdpSocket> = std::thread::scope(|scope| {
        let clients = NODES.map(|index| {
            scope.spawn(move || -> Vec<UdpSocket> {
                let listener = cluster.listener(index, port);
                let numbers = (0..CLIENTS).filter(|number| number % NODES.len() == index);
                numbers.map(|number| ask_www(cluster, listener, number)).collect()
            })
        });
        clients
            .into_iter()
            .flat_map(|client| client.join().expect("no client fails"))
            .collect()
    });
    assert_eq!(sockets.len(), CLIENTS);
    let labels = [("listener", "crowd")];
    cluster.wait_sample(&NODES, ACTIVE, &labels, |flows| flows == CLIENTS as f64);
    // Each flow still works, and it is the same one.
    for (number, socket) in sockets.iter().enumerate().step_by(100) {
        let query = query(number);
        datagrams::ask(socket, &query, |answer| is_answer(answer, &query)).expect("an answer");
    }
    let now = cluster.sample(&NODES, ACTIVE, &labels);
    assert_eq!(now, CLIENTS as f64, "a second query reuses the flow");
}

fn ask_www(cluster: &Cluster, listener: SocketAddr, number: usize) -> UdpSocket {
    let host = u8::try_from(number % 40).expect("less than 40");
    let socket = datagrams::client(listener, cluster.addresses().client(host)).expect("a socket");
    let query = query(number);
    datagrams::ask(&socket, &query, |answer| is_answer(answer, &query))
        .unwrap_or_else(|problem| panic!("client {number} of {listener}: {problem}"));
    socket
}

/// An A query for www.example.test (RFC 1035, section 4.1) with this ID.
fn query(number: usize) -> Vec<u8> {
    let id = u16::try_from(number % 65_536).expect("below 65 536");
    let mut bytes = id.to_be_bytes().to_vec();
    bytes.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    bytes.extend(b"\x03www\x07example\x04test\x00\x00\x01\x00\x01");
    bytes
}

/// Whether this is a NOERROR response with the query's ID and an answer.
fn is_answer(answer: &[u8], query: &[u8]) -> bool {
    answer.len() > query.len() && answer[..2] == query[..2] && answer[2] & 0x80 != 0 && answer[3] & 0x0f == 0
}

/// Idle timeout, expected replies and one-way mode, each on a listener of its own.
fn flows_follow_their_policy(cluster: &Cluster) {
    let echo = DatagramEndpoint::start(cluster.addresses().endpoint(2), false);
    let modes = [
        ("idle", json!({"idleTimeout": "1s"}), "idle_timeout"),
        (
            "replies",
            json!({"idleTimeout": "1h", "expectedReplies": 1}),
            "replies_done",
        ),
    ];
    for (name, policy, reason) in modes {
        let port = cluster.free_port();
        route(cluster, name, port, &[echo.address()], policy);
        let client = datagrams::client(cluster.listener(0, port), cluster.addresses().client(0)).expect("a socket");
        for word in ["once", "twice", "again"] {
            let word = format!("{name} {word}");
            datagrams::ask(&client, word.as_bytes(), |answer| answer == word.as_bytes()).expect("an echo");
        }
        let labels = [("listener", name), ("reason", reason)];
        // Well below a minute, after which a flow without a policy ends.
        wait::until_within(Duration::from_secs(30), &format!("flows of {name} end"), || {
            let count = cluster.sample(&[0], CLOSED, &labels);
            if count >= 1.0 { Ok(()) } else { Err(count.to_string()) }
        });
    }

    // One of two endpoints is gone. ICMP errors move its flows to the other, whether replies are expected or not.
    let gone = DatagramEndpoint::start(cluster.addresses().endpoint(3), false).address();
    for (name, policy) in [
        ("two-way", json!({"idleTimeout": "1h"})),
        ("one-way", json!({"idleTimeout": "1h", "mode": "OneWay"})),
    ] {
        let living = DatagramEndpoint::start(cluster.addresses().endpoint(4), true);
        let port = cluster.free_port();
        route(cluster, name, port, &[living.address(), gone], policy);
        let clients: Vec<UdpSocket> = (0..24)
            .map(|_| datagrams::client(cluster.listener(0, port), cluster.addresses().client(1)).expect("a socket"))
            .collect();
        let mut rounds = 0;
        wait::until(&format!("datagrams of {name} flows arrive"), || {
            rounds += 1;
            for (number, client) in clients.iter().enumerate() {
                // Losses are fine: the endpoint counts distinct datagrams.
                client.send(format!("{number}").as_bytes()).ok();
            }
            let arrived = living.received().len();
            if arrived == clients.len() {
                Ok(())
            } else {
                Err(format!("{arrived} of {} after {rounds} rounds", clients.len()))
            }
        });
    }
}

/// A UDP listener, route and Backend of this name, with a policy for its flows; returns when it is in force.
fn route(cluster: &Cluster, name: &str, port: u16, endpoints: &[SocketAddr], flows: Value) {
    let api = cluster.api(0);
    let gateway = gateway(name, &[(name, "UDP", port)]);
    api.apply(&gateway);
    api.apply(&manifest::backend(name, endpoints));
    api.apply(&manifest::backend_traffic_policy(
        name,
        "UDPRoute",
        name,
        json!({"udp": flows}),
    ));
    let route = manifest::route_to_backend("UDPRoute", name, name, name, name);
    api.apply(&route);
    api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_caught_up(&[0, 1, 2]);
}

fn gateway(name: &str, listeners: &[(&str, &str, u16)]) -> Value {
    let listeners: Vec<Value> = listeners
        .iter()
        .map(|(name, protocol, port)| json!({"name": name, "protocol": protocol, "port": port}))
        .collect();
    manifest::gateway_with(name, listeners.into())
}
