//! Promise: a proxied UDP flow keeps its endpoint through another node even where no pin or table says so, and a lost node's
//! flows keep a drain waiting.
//!
//! See docs/concepts/sessions.md.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::workload::flow_group::LabelledEndpoint;
use guideway_chaos_tests::{Cluster, manifest, wait};
use serde_json::json;

const FLOWS: usize = 60;
const USED: &str = "guideway_dataplane_flow_replicas_used";

/// A cluster with a UDP listener and two endpoints, and flows through node 0.
struct Fixture {
    cluster: Cluster,
    port: u16,
    endpoints: [LabelledEndpoint; 2],
    clients: Vec<UdpSocket>,
}

impl Fixture {
    fn start() -> Fixture {
        let cluster = Cluster::start_with(&["data.udp_idle_timeout = \"1h\""]);
        let (api, port, addresses) = (cluster.api(2), cluster.free_port(), cluster.addresses());
        let endpoints = [0, 1].map(|number| LabelledEndpoint::start(&format!("e{number}"), addresses.endpoint(number)));
        let gateway = manifest::gateway_with("edge", json!([{"name": "udp", "protocol": "UDP", "port": port}]));
        api.apply_together(&[
            gateway.clone(),
            manifest::backend("app", &endpoints.each_ref().map(LabelledEndpoint::address)),
            manifest::route_to_backend("UDPRoute", "app", "edge", "udp", "app"),
        ]);
        api.wait_condition(&gateway, "Programmed", "True");
        wait_settled(&cluster, &[0, 1, 2]);
        let clients = (0..FLOWS).map(|_| UdpSocket::bind((addresses.client(0), 0)).expect("a free port"));
        Fixture {
            clients: clients.collect(),
            cluster,
            port,
            endpoints,
        }
    }

    /// The endpoint of each flow through a node.
    fn labels(&self, node: usize) -> Vec<String> {
        let listener = self.cluster.listener(node, self.port);
        self.clients.iter().map(|client| ask(client, listener)).collect()
    }
}

fn ask(client: &UdpSocket, listener: SocketAddr) -> String {
    let mut reply = [0; 64];
    client
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a timeout");
    client.send_to(b"?", listener).expect("sent");
    let length = client.recv(&mut reply).expect("a reply");
    String::from_utf8_lossy(&reply[..length]).into_owned()
}

#[test]
fn silent_flows_of_a_lost_node_keep_a_drained_endpoint() {
    let mut fixture = Fixture::start();
    let before = fixture.labels(0);
    assert!(before.iter().any(|label| label.starts_with("e0")));
    for peer in [1, 2] {
        fixture
            .cluster
            .wait_sample(&[peer], USED, &[], |used| used == FLOWS as f64);
    }
    fixture.cluster.kill(0);
    fixture.cluster.leader(&[1, 2]);
    let (api, drain) = (
        fixture.cluster.api(2),
        manifest::drain("e0", fixture.endpoints[0].address()),
    );
    api.apply(&drain);
    wait::until("the drain counts the lost node's flows", || {
        let status = api.read(&drain)["status"].take();
        let mut remaining = status["remaining"].as_array().into_iter().flatten();
        remaining
            .any(|node| node["sessions"] == 1)
            .then_some(())
            .ok_or(status.to_string())
    });
    wait_settled(&fixture.cluster, &[1, 2]);
    assert_eq!(fixture.labels(1), before);
    // Node 1 no longer needs the lost node's records, and a restarted node gets those of node 1.
    fixture.cluster.wait_sample(&[1], USED, &[], |used| used == 0.0);
    fixture.cluster.restart(0);
    fixture
        .cluster
        .wait_sample(&[0], USED, &[], |used| used == FLOWS as f64);
}

#[test]
fn redispatched_flows_keep_their_endpoint_through_other_nodes() {
    let fixture = Fixture::start();
    let (cluster, api) = (&fixture.cluster, fixture.cluster.api(2));
    let ip = cluster.addresses().endpoint(2);
    let closed = SocketAddr::from((ip, cluster.addresses().free_port()));
    api.apply(&manifest::backend("app", &[fixture.endpoints[0].address(), closed]));
    wait_settled(cluster, &[0, 1, 2]);
    let before = fixture.labels(0);
    cluster.wait_sample(&[1], USED, &[], |used| used == FLOWS as f64);
    // The tables name this endpoint, and flows that have had one request get no pin.
    let _back = UdpSocket::bind(closed).expect("the port is still free");
    // Records arrive in order, so a later flow shows that all redispatches have been replicated.
    let marker = UdpSocket::bind((cluster.addresses().client(1), 0)).expect("a free port");
    marker.send_to(b"?", cluster.listener(0, fixture.port)).expect("sent");
    cluster.wait_sample(&[1], USED, &[], |used| used > FLOWS as f64);
    assert_eq!(fixture.labels(1), before);
    let sessions = api.list("/apis/guideway.dev/v1alpha1/sessions", 500).expect("sessions");
    assert!(
        sessions
            .iter()
            .any(|session| session["status"]["choice"]["reason"] == "replica")
    );
}
