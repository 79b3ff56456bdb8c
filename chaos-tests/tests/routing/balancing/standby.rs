//! Standby endpoints, with and without health checks.

use std::net::{IpAddr, SocketAddr};

use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::workload::datagrams;
use guideway_chaos_tests::workload::flow_group::LabelledEndpoint;
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, wait};
use serde_json::{Value, json};

use super::{greeter, responder, serve, wait_reason};

/// A Backend whose endpoints after the first are standby endpoints.
fn backend(name: &str, endpoints: &[SocketAddr], standby: Value) -> Value {
    let mut backend = manifest::backend(name, endpoints);
    for index in 1..endpoints.len() {
        backend["spec"]["endpoints"][index]["backup"] = true.into();
    }
    backend["spec"]["standby"] = standby;
    backend
}

/// The same free port on the first `COUNT` endpoint addresses.
fn places<const COUNT: usize>(cluster: &Cluster) -> [SocketAddr; COUNT] {
    let ips: [IpAddr; COUNT] =
        std::array::from_fn(|number| cluster.addresses().endpoint(u8::try_from(number).expect("few")).into());
    let port = cluster.addresses().free_port();
    ips.map(|ip| SocketAddr::new(ip, port))
}

pub(crate) fn a_standby_endpoint_takes_over_without_a_health_check(cluster: &Cluster) {
    let places = places::<4>(cluster);
    // Nothing listens at the primary endpoint and at the first standby endpoint.
    let _standby = [2, 3].map(|index| Endpoint::start_at(&format!("s{index}"), places[index]));
    let tcp = serve(
        cluster,
        "TCP",
        backend("tcp", &places, json!({"mode": "First"})),
        json!({}),
    );
    for client in 0..12 {
        assert_eq!(greeter(cluster, usize::from(client % 3), tcp, client), "s2");
    }
    let from = cluster.addresses().client(0);
    let mut session = Session::open(cluster.listener(0, tcp), from).expect("a session");
    wait_reason(cluster, "tcp", "standby");

    let _primary = Endpoint::start_at("primary", places[0]);
    for client in 0..12 {
        assert_eq!(greeter(cluster, usize::from(client % 3), tcp, client), "primary");
    }
    session.echo("still there").expect("the session stays");

    let standby = LabelledEndpoint::start("standby", places[1].ip());
    let dead = SocketAddr::new(places[0].ip(), standby.address().port());
    let udp = serve(
        cluster,
        "UDP",
        backend("udp", &[dead, standby.address()], json!({})),
        json!({}),
    );
    let listener = cluster.listener(0, udp);
    let socket = datagrams::client(listener, from).expect("a socket");
    assert_eq!(responder(&socket, listener), "standby");
}

pub(crate) fn failback_keeps_or_closes_the_sessions_of_a_standby_endpoint(cluster: &Cluster) {
    let places = places::<2>(cluster);
    let _standby = Endpoint::start_at("standby", places[1]);
    let servers = [("primary", places[0]), ("standby", places[1])];
    let servers = servers.map(|(label, place)| LabelledEndpoint::start(label, place.ip()));
    let udp_places = servers.each_ref().map(LabelledEndpoint::address);
    // The TCP port says whether a server is up, for its UDP port too.
    let policy = json!({"healthCheck": {"active": {
        "type": "TCP", "interval": "1s", "unhealthyThreshold": 2, "healthyThreshold": 1,
        "overrides": {"port": places[0].port()},
    }}});
    let from = cluster.addresses().client(0);
    let ports = ["Keep", "Close"].map(|failback| {
        [("TCP", places), ("UDP", udp_places)].map(|(protocol, endpoints)| {
            let name = format!("{failback}-{protocol}").to_lowercase();
            let backend = backend(&name, &endpoints, json!({"failback": failback}));
            let port = serve(cluster, protocol, backend, policy.clone());
            healths::wait(cluster, &[0], &name, endpoints[0], "Down");
            port
        })
    });
    wait_settled(cluster, &[0, 1, 2]);
    let [mut kept, mut closed] = ports.map(|[tcp, udp]| {
        let session = Session::open(cluster.listener(0, tcp), from).expect("a session");
        let listener = cluster.listener(0, udp);
        let socket = datagrams::client(listener, from).expect("a socket");
        assert_eq!([session.label(), responder(&socket, listener).as_str()], ["standby"; 2]);
        (session, socket, listener)
    });

    let _primary = Endpoint::start_at("primary", places[0]);
    wait::until("the connection is closed on failback", || match closed.0.echo("ping") {
        Ok(()) => Err("it is open".to_owned()),
        Err(_) => Ok(()),
    });
    wait::until("the flow moves on failback", || match responder(&closed.1, closed.2) {
        label if label == "primary" => Ok(()),
        label => Err(label),
    });
    for [tcp, _] in ports {
        cluster.wait_traffic(&[0, 1, 2], tcp, "the primary endpoint", |answer| {
            *answer == Answer::Label("primary".to_owned())
        });
    }
    kept.0.echo("ping").expect("with Keep the connection stays");
    assert_eq!(responder(&kept.1, kept.2), "standby");
}
