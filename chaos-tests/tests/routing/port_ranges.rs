//! Promise: one listener serves a range of ports, each to the same port of the endpoint, and client-IP affinity holds
//! across them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use guideway_chaos_tests::workload::traffic::{Answer, Session, ask};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, wait};
use serde_json::{Value, json};

/// Below the ports that the kernel and the cluster hand out. The cases that use them run one at a time.
const FIRST: u16 = 12_000;
const LAST: u16 = FIRST + 999;
const SERVED: [u16; 3] = [FIRST, FIRST + 500, LAST];

fn range(start: u16, end: u16) -> Value {
    manifest::client_traffic_policy("range", "main", json!({"portRange": {"start": start, "end": end}}))
}

/// Applies a listener with a range, and a route to `servers`. Returns the Gateway.
fn expose(cluster: &Cluster, protocol: &str, (start, end): (u16, u16), servers: &[Ipv4Addr]) -> Value {
    let gateway = manifest::gateway_with("range", json!([{"name": "main", "protocol": protocol, "port": start}]));
    // Not a port of the range: it only names the endpoint.
    let endpoints: Vec<SocketAddr> = servers.iter().map(|ip| SocketAddr::from((*ip, 9))).collect();
    cluster.api(0).apply_together(&[
        gateway.clone(),
        range(start, end),
        manifest::backend("servers", &endpoints),
        manifest::route_to_backend(&format!("{protocol}Route"), "range", "range", "main", "servers"),
    ]);
    gateway
}

/// Servers that greet with their address and port.
fn serve(ip: Ipv4Addr) -> [Endpoint; 3] {
    SERVED.map(|port| Endpoint::start_at(&format!("{ip}:{port}"), (ip, port).into()))
}

fn wait_served(cluster: &Cluster, port: u16) {
    let is_same_port = |answer: &Answer| matches!(answer, Answer::Label(label) if label.ends_with(&format!(":{port}")));
    cluster.wait_traffic(
        &Vec::from_iter(0..cluster.size()),
        port,
        "the endpoint's same port",
        is_same_port,
    );
}

fn wait_status(cluster: &Cluster, object: &Value, wanted: &str) {
    wait::until(wanted, || {
        let status = cluster.api(0).read(object)["status"].to_string();
        status.contains(wanted).then_some(()).ok_or(status)
    });
}

pub(crate) fn a_thousand_tcp_ports_are_served_and_shrink_without_loss(cluster: &Cluster) {
    let ip = cluster.addresses().endpoint(0);
    let _servers = serve(ip);
    let gateway = expose(cluster, "TCP", (FIRST, LAST), &[ip]);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");
    for port in SERVED {
        wait_served(cluster, port);
    }
    let client = cluster.addresses().client(0);
    let mut session = Session::open(cluster.listener(0, SERVED[1]), client).expect("a session");

    let late = manifest::gateway("late", &[("main", LAST)]);
    cluster.api(0).apply(&late);
    wait_status(cluster, &late, "is already served by listener");
    cluster.api(0).apply(&range(FIRST, LAST - 2));
    cluster.api(0).wait_condition(&late, "Programmed", "True");
    cluster.wait_traffic(&[0, 1, 2], LAST - 1, "a closed port", |answer| {
        *answer == Answer::Refused
    });
    session.echo("still here").expect("the session goes on");
}

pub(crate) fn a_client_has_one_endpoint_on_every_port_and_node(cluster: &Cluster) {
    let ips = [0, 1, 2].map(|number| cluster.addresses().endpoint(number));
    let _servers = ips.map(serve);
    // Only one endpoint has this port open. Clients of the others must not be moved there.
    let _lone = Endpoint::start_at("lone", (ips[0], FIRST + 1).into());
    let sticky = json!({"affinity": {"type": "ClientIP"}});
    let sticky = manifest::backend_traffic_policy("sticky", "TCPRoute", "range", sticky);
    cluster.api(0).apply(&sticky);
    expose(cluster, "TCP", (FIRST, LAST), &ips);
    wait_served(cluster, LAST);
    let mut used = BTreeSet::new();
    for client in (1..30).map(|number| cluster.addresses().client(number)) {
        let mut reached = BTreeSet::new();
        for (node, port) in (0..3).flat_map(|node| SERVED.map(|port| (node, port))) {
            let session = Session::open(cluster.listener(node, port), client).expect("a session");
            let server: SocketAddr = session.label().parse().expect("an address");
            assert_eq!(server.port(), port);
            reached.insert(server.ip());
            let lone = ask(cluster.listener(node, FIRST + 1), client).expect("an answer");
            assert_eq!(lone == Answer::Rejected, server.ip() != ips[0], "{server}: {lone:?}");
        }
        assert_eq!(reached.len(), 1, "{client} reached {reached:?}");
        used.append(&mut reached);
    }
    assert!(used.len() > 1, "all clients reached {used:?}");
}

pub(crate) fn datagrams_reach_the_same_port_and_come_back_from_it(cluster: &Cluster) {
    let ip = cluster.addresses().endpoint(0);
    let bind = |ip: Ipv4Addr, port: u16| {
        let socket = UdpSocket::bind((ip, port)).expect("a free port");
        socket
            .set_read_timeout(Some(Duration::from_secs(1)))
            .expect("a timeout");
        socket
    };
    let servers = SERVED.map(|port| (port, bind(ip, port)));
    expose(cluster, "UDP", (FIRST, LAST), &[ip]);
    let client = bind(cluster.addresses().client(0), 0);
    for (port, server) in &servers {
        let listener = cluster.listener(1, *port);
        wait::until(&format!("an echo from port {port}"), || {
            let mut buffer = [0; 2];
            client.send_to(&port.to_be_bytes(), listener).expect("sent");
            let (_, node) = server
                .recv_from(&mut buffer)
                .map_err(|error| format!("server: {error}"))?;
            assert_eq!(buffer, port.to_be_bytes());
            server.send_to(&buffer, node).expect("sent");
            // A late reply from the previous port may come first.
            loop {
                let (_, from) = client
                    .recv_from(&mut buffer)
                    .map_err(|error| format!("client: {error}"))?;
                assert_eq!(from.port().to_be_bytes(), buffer);
                if from == listener {
                    return Ok(());
                }
            }
        });
    }
}

#[test]
fn a_range_that_cannot_be_served_says_why() {
    let cluster = Cluster::start_single();
    let ip = cluster.addresses().endpoint(0);
    let _servers = serve(ip);
    for (policy, wanted) in [(range(5, 5), "greater than start"), (range(1, 32_769), "split it")] {
        let response = cluster.api(0).create(&policy).expect("a response");
        assert!(
            response.status == 422 && response.text().contains(wanted),
            "{}",
            response.text()
        );
    }

    let busy = cluster.listener(0, FIRST + 7);
    let squatter = TcpListener::bind(busy).expect("a free port");
    let gateway = expose(&cluster, "TCP", (FIRST, FIRST + 9), &[ip]);
    wait_status(&cluster, &gateway, &format!("cannot bind {busy}"));
    wait_served(&cluster, FIRST);
    drop(squatter);
    let mut released = gateway.clone();
    released["metadata"]["annotations"] = json!({"guideway.dev/retry-bind": "1"});
    cluster.api(0).apply(&released);
    cluster.api(0).wait_condition(&gateway, "Programmed", "True");

    expose(&cluster, "TCP", (7440, 7449), &[ip]);
    wait_status(&cluster, &gateway, "reserved for api.listen");
}

#[test]
fn a_range_that_leads_to_itself_is_a_forwarding_loop() {
    let cluster = Cluster::start_single();
    let std::net::IpAddr::V4(node) = cluster.listener(0, FIRST).ip() else {
        panic!("nodes have IPv4 addresses");
    };
    expose(&cluster, "TCP", (FIRST, FIRST + 9), &[node]);
    let route = manifest::route_to_backend("TCPRoute", "range", "range", "main", "servers");
    wait_status(&cluster, &route, "ForwardingLoop");
}
