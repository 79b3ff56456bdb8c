//! Affinity by connection ID.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::{Addresses, Cluster, manifest, wait};
use serde_json::json;

use super::fixture::{Client, DROPPED, NODES, Server, expose, list, wait_replicated};

const CONNECTIONS: usize = 15;

/// Connections on a socket each, with the labels of their servers.
struct Connections {
    client: Client,
    labels: Vec<String>,
}

impl Connections {
    fn open(addresses: &Addresses, listener: SocketAddr) -> Connections {
        let mut client = Client::start();
        let connect = |number| {
            client.run(&format!("bind {number} {} {listener}", addresses.client(0)));
            client.run(&format!("connect {number} {number} a.example.test"))
        };
        let labels: Vec<String> = (0..CONNECTIONS).map(connect).collect();
        assert!(labels.iter().collect::<BTreeSet<_>>().len() > 1, "{labels:?}");
        Connections { client, labels }
    }

    /// Runs commands for each connection, whose number stands for `#`, and checks that its server still answers.
    fn survive(&mut self, commands: &[&str]) {
        for (number, label) in self.labels.iter().enumerate() {
            for command in commands {
                let result = self.client.run(&command.replace('#', &number.to_string()));
                assert!(!command.starts_with("switch") || result == "switched", "{result}");
            }
            assert_eq!(self.client.run(&format!("ask {number}")), *label, "{commands:?}");
        }
    }
}

fn servers(addresses: &Addresses, certificate: &Certificate, has_server_id: bool) -> ([Server; 3], [SocketAddr; 3]) {
    let servers = [0, 1, 2].map(|number| {
        let option = if has_server_id {
            format!(" server-id=5e7{number}")
        } else {
            " resets".to_owned()
        };
        Server::start(addresses.endpoint(number), certificate, &format!("s{number}{option}"))
    });
    let endpoints = [0, 1, 2].map(|number| servers[number].address);
    (servers, endpoints)
}

#[test]
fn unchanged_servers_survive_rebinding_drain_and_node_loss() {
    let mut cluster = Cluster::start_with(&["data.udp_idle_timeout = \"1h\""]);
    let (api, port) = (cluster.api(2), cluster.free_port());
    let certificate = Certificate::make(cluster.directory(), "example.test");
    let (_servers, endpoints) = servers(cluster.addresses(), &certificate, false);
    expose(&api, port, &[("a", &endpoints)], Vec::new());
    wait_settled(&cluster, &NODES);
    let listeners = NODES.map(|node| cluster.listener(node, port));
    let [home, away] = [0, 1].map(|number| cluster.addresses().client(number));
    let mut connections = Connections::open(cluster.addresses(), listeners[0]);

    connections.survive(&[&format!("bind # {home} {}", listeners[0])]);
    connections.survive(&["switch #"]);
    connections.survive(&[&format!("bind # {away} {}", listeners[1])]);
    let sessions = list(&api, "sessions").expect("sessions");
    assert_eq!(sessions.len(), 3 * CONNECTIONS, "each rebinding adds a flow");
    assert!(
        sessions
            .iter()
            .all(|session| session["spec"]["sni"] == "a.example.test")
    );
    let followed = sessions
        .iter()
        .filter(|session| session["status"]["choice"]["reason"] == "connectionid");
    assert_eq!(followed.count(), 2 * CONNECTIONS);

    let drained: usize = connections.labels[0][1..]
        .parse()
        .expect("a label has its server's number");
    api.apply(&manifest::drain("one", endpoints[drained]));
    wait_settled(&cluster, &NODES);
    let label = connections.client.run("connect new 0 a.example.test");
    assert_ne!(
        label, connections.labels[0],
        "a new connection avoids a draining endpoint, also on the same socket"
    );
    // The older flow learns the client's ID from its second reply.
    connections.survive(&[]);
    // Both endpoints get the new ID, and one answers it with a stateless reset.
    assert_eq!(connections.client.run("switch new"), "switched");
    assert_eq!([(); 3].map(|()| connections.client.run("ask new")), [&*label; 3]);
    cluster.wait_sample(&[0, 1], DROPPED, &[("reason", "unknown_connection_id")], |dropped| {
        dropped > 0.0
    });

    // Node 0 has flows with one and with two IDs, and node 1 flows with one.
    wait_replicated(&cluster, 2, (2 + 3 + 2) * CONNECTIONS);
    cluster.kill(1);
    // An ID that no node has seen leaves only the client's address. The new flows cannot tell a reset from their first reply.
    connections.client.run("ignore_resets");
    connections.survive(&["switch #", &format!("via # {}", listeners[2])]);
    connections.survive(&[&format!("bind # {home} {}", listeners[0])]);
    assert_eq!(list(&cluster.api(0), "pins"), Ok(Vec::new()));
}

#[test]
fn server_ids_survive_migration_on_a_udp_route() {
    let mut cluster = Cluster::start_with(&["data.udp_idle_timeout = \"1h\""]);
    let (api, port) = (cluster.api(2), cluster.free_port());
    let certificate = Certificate::make(cluster.directory(), "example.test");
    let (_servers, endpoints) = servers(cluster.addresses(), &certificate, true);
    let gateway = manifest::gateway_with("edge", json!([{"name": "udp", "protocol": "UDP", "port": port}]));
    let fields = json!({"affinity": {"type": "QUIC", "quic": {"serverIDLength": 2}}});
    api.apply_together(&[
        gateway.clone(),
        manifest::backend("a", &endpoints),
        manifest::route_to_backend("UDPRoute", "a", "edge", "udp", "a"),
        manifest::backend_traffic_policy("a", "UDPRoute", "a", fields),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    wait_settled(&cluster, &NODES);
    let listeners = NODES.map(|node| cluster.listener(node, port));
    let away = cluster.addresses().client(1);
    let mut connections = Connections::open(cluster.addresses(), listeners[0]);

    connections.survive(&["switch #", &format!("bind # {away} {}", listeners[0])]);
    wait_replicated(&cluster, 1, 4 * CONNECTIONS);
    cluster.kill(0);
    connections.survive(&["switch #", &format!("bind # {away} {}", listeners[1])]);
}

#[test]
fn names_and_ids_survive_an_in_place_upgrade() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Node::init(folder.path(), addresses.base(), &[], &[]);
    let certificate = Certificate::make(folder.path(), "example.test");
    let (_servers, endpoints) = servers(&addresses, &certificate, true);
    let listener = SocketAddr::from((addresses.base(), addresses.free_port()));
    let fields = json!({"affinity": {"type": "QUIC", "quic": {"serverIDLength": 2}}});
    let policy = manifest::backend_traffic_policy("a", "TLSRoute", "a", fields);
    expose(
        &node.api(),
        listener.port(),
        &[("a", &endpoints), ("b", &endpoints[..1])],
        vec![policy],
    );
    let mut connections = Connections::open(&addresses, listener);
    assert_eq!(connections.client.run("connect sibling 0 b.example.test"), "s0");

    node.upgrade();
    wait::until("every flow has its name", || {
        let sessions = list(&node.api(), "sessions")?;
        let named = sessions.iter().filter(|session| session["spec"]["sni"].is_string());
        (named.count() == CONNECTIONS + 1)
            .then_some(())
            .ok_or(format!("{sessions:?}"))
    });
    assert_eq!(connections.client.run("ask sibling"), "s0");
    let rebind = format!("bind # {} {listener}", addresses.client(1));
    connections.survive(&[&rebind]);
    connections.survive(&["switch #", &rebind]);
}
