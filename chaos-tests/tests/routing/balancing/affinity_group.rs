//! Client-IP affinity across ports and protocols: RADIUS authentication and accounting by UDP, and a login by TCP.

use std::net::SocketAddr;

use guideway_chaos_tests::mesh::{wait_pinned, wait_settled};
use guideway_chaos_tests::workload::datagrams;
use guideway_chaos_tests::workload::flow_group::LabelledEndpoint;
use guideway_chaos_tests::{Cluster, Endpoint, manifest};
use serde_json::{Value, json};

use super::{greeter, responder, serve};

const CLIENTS: u8 = 48;

/// One server with three ports, all with its label.
struct Server {
    auth: LabelledEndpoint,
    accounting: LabelledEndpoint,
    login: Endpoint,
}

fn servers(cluster: &Cluster) -> Vec<Server> {
    let start = |number: u8| {
        let (label, ip) = (format!("s{number}"), cluster.addresses().endpoint(number));
        Server {
            auth: LabelledEndpoint::start(&label, ip),
            accounting: LabelledEndpoint::start(&label, ip),
            login: Endpoint::start(&label, ip),
        }
    };
    (0..6).map(start).collect()
}

fn backends(servers: &[Server]) -> [Value; 3] {
    let backend = |name: &str, address: fn(&Server) -> SocketAddr| {
        manifest::backend(name, &servers.iter().map(address).collect::<Vec<_>>())
    };
    [
        backend("auth", |server| server.auth.address()),
        backend("accounting", |server| server.accounting.address()),
        backend("login", |server| server.login.address()),
    ]
}

/// The ports of authentication, accounting and login.
fn serve_group(cluster: &Cluster, servers: &[Server]) -> [u16; 3] {
    let policy = json!({"affinity": {"type": "ClientIP", "clientIP": {"group": "radius"}}});
    let [auth, accounting, login] = backends(servers);
    let routes = [("UDP", auth), ("UDP", accounting), ("TCP", login)];
    routes.map(|(protocol, backend)| serve(cluster, protocol, backend, policy.clone()))
}

/// The server that answers a new flow of a client.
fn by_udp(cluster: &Cluster, node: usize, port: u16, client: u8) -> String {
    let listener = cluster.listener(node, port);
    let socket = datagrams::client(listener, cluster.addresses().client(client)).expect("a socket");
    responder(&socket, listener)
}

pub(crate) fn affinity_spans_ports_and_nodes(cluster: &Cluster) {
    let servers = servers(cluster);
    let [auth, accounting, login] = serve_group(cluster, &servers[..3]);
    let mut homes = Vec::new();
    for client in 0..CLIENTS {
        let home = by_udp(cluster, 0, auth, client);
        assert_eq!(by_udp(cluster, 1, accounting, client), home, "client {client}");
        assert_eq!(greeter(cluster, 2, login, client), home, "client {client}");
        homes.push(home);
    }
    assert!(homes.iter().any(|home| *home != homes[0]), "{homes:?}");
}

#[test]
fn affinity_survives_change_and_node_loss() {
    let mut cluster = Cluster::start();
    let servers = servers(&cluster);
    let [auth, accounting, login] = serve_group(&cluster, &servers[..3]);
    let homes: Vec<String> = (0..CLIENTS).map(|client| by_udp(&cluster, 0, auth, client)).collect();

    // The tables now send half of the clients to the new servers.
    cluster.api(0).apply_together(&backends(&servers));
    wait_settled(&cluster, &[0, 1, 2]);
    for (client, home) in (0..CLIENTS).zip(&homes).step_by(2) {
        assert_eq!(
            &by_udp(&cluster, 0, accounting, client),
            home,
            "client {client}, by its entry"
        );
    }
    wait_pinned(&cluster, &[0]);
    cluster.wait_caught_up(&[0, 1, 2]);
    cluster.kill(0);
    cluster.leader(&[1, 2]);
    for (client, home) in (0..CLIENTS).zip(&homes) {
        assert_eq!(
            &greeter(&cluster, 1, login, client),
            home,
            "client {client}, by its pin"
        );
    }
}
