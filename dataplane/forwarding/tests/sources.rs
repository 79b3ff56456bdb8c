//! All of a client's NAT flows have one source address.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_forwarding::{Cluster, FloatingAddress};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{AffinityKind, BackendSettings, ClientSettings};
use guideway_plan::values::ForwardingMode;
use guideway_plan::{NodeId, Plan};
use guideway_resources::settings::{ProxyOut, ProxyVersion};

use crate::bed::frames::{IN, ends, syn, udp};
use crate::bed::{
    Node, REDIRECT, active_active, client, cluster, exchange, host, mode, plan, pool, socket, until, vip,
};
use crate::packets::connect;

/// Gives node 1 further source addresses.
fn add_sources(node: &Node, is_ipv4: bool, numbers: &[u8]) {
    let mut cluster = cluster(1);
    for address in numbers.iter().map(|number| host(is_ipv4, *number)) {
        let floating = FloatingAddress {
            interface: None,
            home: Some(NodeId(1)),
        };
        cluster.addresses.insert(address, floating);
        cluster.held.insert(address);
    }
    node.enter();
    node.forwarder.set_cluster(cluster);
}

fn nat(is_ipv4: bool, protocol: Protocol, affinity: AffinityKind) -> Plan {
    let mut pool = pool(is_ipv4, &[1], mode(ForwardingMode::Nat));
    pool.affinity.kind = affinity;
    plan(socket(is_ipv4, protocol), pool, ClientSettings::default())
}

fn sticky() -> Plan {
    let affinity = AffinityKind::ClientIp {
        v4_prefix: 32,
        v6_prefix: 128,
        timeout: Duration::from_secs(600),
    };
    nat(true, Protocol::Tcp, affinity)
}

/// The source of a client's SYN from this port.
fn source(node: &Node, client: IpAddr, port: u16) -> SocketAddr {
    let frame = syn(SocketAddr::new(client, port), vip(client.is_ipv4()));
    ends(&node.forward(&frame)).expect("TCP").0
}

#[test]
fn client_has_one_source_address() {
    for is_ipv4 in [true, false] {
        let node = Node::start(1, 4096);
        add_sources(&node, is_ipv4, &[203, 204, 205]);
        node.apply(&nat(is_ipv4, Protocol::Tcp, AffinityKind::FiveTuple));
        let mut used = BTreeSet::new();
        for client in (0..40).map(|number| client(is_ipv4, number).ip()) {
            let own: BTreeSet<IpAddr> = (1..6).map(|port| source(&node, client, port).ip()).collect();
            assert_eq!(own.len(), 1, "{client}");
            used.extend(own);
        }
        assert_eq!(used.len(), 4);
    }
}

#[test]
fn client_gets_another_address_when_its_own_has_no_port() {
    let node = Node::start(1, 131_072);
    add_sources(&node, true, &[203]);
    node.apply(&nat(true, Protocol::Udp, AffinityKind::FiveTuple));
    let runs = (1..=65_000).map(|port| {
        let client = SocketAddr::new(client(true, 1).ip(), port);
        node.run(&udp((client, vip(true), IN), b"x"))
    });
    let forwarded = runs.filter(|run| run.action == REDIRECT);
    // Unanswered flows would fill the half-open budget first.
    let answer = |(source, endpoint): (SocketAddr, SocketAddr)| {
        node.forward(&udp((endpoint, source, IN), b"y"));
        source.ip()
    };
    let sources: BTreeSet<IpAddr> = forwarded.filter_map(|run| ends(&run.frame)).map(answer).collect();
    assert_eq!(sources.len(), 2);
}

#[test]
fn sticky_client_keeps_its_source_when_addresses_are_added() {
    let node = Node::start(1, 4096);
    node.apply(&sticky());
    let clients = || (0..20).map(|number| client(true, number));
    clients().for_each(|client| _ = connect(&node, client, vip(true)));
    add_sources(&node, true, &[203, 204, 205]);
    assert!(clients().all(|client| source(&node, client.ip(), 1).ip() == host(true, 201)));
}

#[test]
fn sticky_client_keeps_its_source_on_another_node() {
    let (nodes, client) = (active_active(&sticky()), client(true, 1));
    let (first, _) = connect(&nodes[0], client, vip(true));
    let mut ports = 1000..;
    until("the affinity entry", || {
        exchange(&nodes);
        (source(&nodes[1], client.ip(), ports.next()?).ip() == first.ip()).then_some(())
    });
    // Neither node hears of the other's flows from here on, and yet they cannot choose the same port.
    let [home, borrowed] = nodes.each_ref().map(|node| {
        let sources = (1..100).map(|port| source(node, client.ip(), port));
        sources.collect::<BTreeSet<SocketAddr>>()
    });
    assert!(home.iter().chain(&borrowed).all(|source| source.ip() == first.ip()));
    assert!(home.iter().all(|source| source.port() < 33_280), "{home:?}");
    assert!(borrowed.iter().all(|source| source.port() >= 49_408), "{borrowed:?}");
}

#[test]
fn connection_waits_for_the_source_address_of_its_handover() {
    let proxy = Some(ProxyOut {
        version: ProxyVersion::V2,
        each_datagram: false,
        checksum: false,
    });
    let pool = pool(
        true,
        &[1],
        BackendSettings {
            proxy,
            ..mode(ForwardingMode::Nat)
        },
    );
    let (node, socket, number) = (Node::start(2, 4096), socket(true, Protocol::Tcp), pool.number);
    node.apply(&plan(socket, pool, ClientSettings::default()));
    let kernel = node.forwarder.accept_handovers(|_, _, _, _| unreachable!("no flow"));
    let kernel = kernel.upgrade().expect("a forwarder");
    let waits = |seconds| kernel.is_undecided(socket, number, Duration::from_secs(seconds));
    let hold = |numbers: &[u8]| {
        let held = numbers.iter().map(|number| host(true, *number)).collect();
        node.forwarder.set_cluster(Cluster { held, ..cluster(2) });
    };
    // Each connection has a wait of its own, so a late one at the release leaves that of the next acquisition.
    assert_eq!([0, 2, 0].map(waits), [true, false, true]);
    hold(&[100, 202]);
    assert!(!waits(0));
    hold(&[100]);
    until("a node that gets no source address stops delaying its clients", || {
        (!waits(0)).then_some(())
    });
    hold(&[]);
    assert!(waits(0));
}
