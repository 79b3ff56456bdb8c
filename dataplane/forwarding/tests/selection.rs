//! The program selects the endpoint that the proxy selects.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_forwarding::{Event, Failure, PinMove};
use guideway_plan::node::Protocol;
use guideway_plan::pin::Pins;
use guideway_plan::plan::{AffinityKind, Algorithm, ClientSettings, EndpointPhase, Entry, Pool, Why};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{DROP, Node, SEED, client, mode, plan, pool, socket, until, vip};
use crate::packets::connect;

pub(crate) const STICKY: AffinityKind = AffinityKind::ClientIp {
    v4_prefix: 27,
    v6_prefix: 123,
    timeout: Duration::from_secs(600),
};

fn nat(is_ipv4: bool, weights: &[u64]) -> Pool {
    pool(is_ipv4, weights, mode(ForwardingMode::Nat))
}

fn endpoint_of(node: &Node, frame: &[u8]) -> SocketAddr {
    ends(&node.forward(frame)).expect("TCP or UDP").1
}

#[test]
fn every_key_gets_the_endpoint_of_the_model() {
    let node = Node::start(1, 16_384);
    let mut next = 0;
    for (is_ipv4, protocol) in [
        (true, Protocol::Tcp),
        (true, Protocol::Udp),
        (false, Protocol::Tcp),
        (false, Protocol::Udp),
    ] {
        for kind in [AffinityKind::FiveTuple, STICKY] {
            let (mut pool, socket) = (nat(is_ipv4, &[1, 2, 3, 4, 5]), socket(is_ipv4, protocol));
            pool.affinity.kind = kind;
            if let Entry::Endpoint { standing, .. } = &mut pool.entries[2] {
                *standing = EndpointPhase::Draining;
            }
            node.apply(&plan(socket, pool.clone(), ClientSettings::default()));
            for client in (next..next + 300).map(|number| client(is_ipv4, number * 37)) {
                let choice = pool.choose(pool.key_kind(protocol), pool.flow_key(socket, client).hash(SEED), None);
                let frame = if protocol == Protocol::Tcp {
                    syn(client, vip(is_ipv4))
                } else {
                    udp((client, vip(is_ipv4), IN), b"x")
                };
                assert_eq!(
                    Some(endpoint_of(&node, &frame)),
                    pool.address(choice.expect("an endpoint").entry),
                    "{client} {kind:?}"
                );
            }
            next += 300;
        }
    }
}

#[test]
fn a_sticky_client_keeps_its_endpoint_when_the_table_changes() {
    let sticky = |weights| {
        let mut pool = nat(true, weights);
        pool.affinity.kind = STICKY;
        plan(socket(true, Protocol::Tcp), pool, ClientSettings::default())
    };
    let node = Node::start(1, 4096);
    node.apply(&sticky(&[1, 1]));
    let first = |number: u32| SocketAddr::new(client(true, number * 64).ip(), 1);
    let before: Vec<SocketAddr> = (0..20)
        .map(|number| connect(&node, first(number), vip(true)).1)
        .collect();
    node.apply(&sticky(&[1, 1, 1000]));
    let after: Vec<SocketAddr> = (0..20)
        .map(|number| endpoint_of(&node, &syn(client(true, number * 64 + 1), vip(true))))
        .collect();
    assert_eq!(after, before);
    assert_eq!(
        node.sessions()
            .iter()
            .filter(|row| row.why == Some(Why::Affinity))
            .count(),
        20
    );
}

#[test]
fn a_generation_is_scanned_only_when_its_pins_are_requested() {
    let (node, socket) = (Node::start(1, 4096), socket(true, Protocol::Tcp));
    assert!(node.forwarder.has_scanned(1), "a witness never gets a plan");
    node.apply(&plan(socket, nat(true, &[1, 1]), ClientSettings::default()));
    assert!(node.forwarder.has_scanned(1), "without affinity there are no entries");

    let [mut before, mut after] = [nat(true, &[1, 1]), nat(true, &[1, 1, 1000])];
    (before.affinity.kind, after.affinity.kind) = (STICKY, STICKY);
    let key = before.pin_key(before.flow_key(socket, client(true, 1)));
    node.apply(&plan(socket, before, ClientSettings::default()));
    let endpoint = connect(&node, client(true, 1), vip(true)).1;
    let mut changed = plan(socket, after, ClientSettings::default());
    changed.prepared = Some(2);
    node.apply(&changed);
    until("the scan", || node.forwarder.has_scanned(2).then_some(()));
    assert_eq!(node.pin_moves(), [PinMove::Hold(key, endpoint)]);
    assert!(!node.forwarder.has_scanned(3));
}

#[test]
fn a_refused_syn_is_hidden_and_its_retransmission_goes_to_another_endpoint() {
    let node = Node::serving(
        socket(true, Protocol::Tcp),
        nat(true, &[1, 1]),
        ClientSettings::default(),
    );
    let first = syn(client(true, 1), vip(true));
    let (source, refusing) = ends(&node.forward(&first)).expect("TCP");
    assert_eq!(
        node.run(&tcp((refusing, source, IN), "R", (0, Some(101)), &[])).action,
        DROP
    );
    assert_ne!(endpoint_of(&node, &first), refusing);
    node.wait_for(Event::Redispatched(Failure::Refused));
    assert_eq!(
        node.sessions().iter().map(|row| row.why).collect::<Vec<_>>(),
        [Some(Why::Redispatch)]
    );
}

#[test]
fn an_endpoint_that_fails_this_node_s_checks_gets_no_flow() {
    let pool = nat(true, &[1, 1]);
    let avoided = pool.address(0).expect("an endpoint");
    let node = Node::start(1, 4096);
    node.forwarder.avoid([(pool.id.clone(), avoided)].into());
    node.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    assert!((0..50).all(|number| endpoint_of(&node, &syn(client(true, number), vip(true))) != avoided));
}

#[test]
fn round_robin_and_least_connections_follow_the_weights() {
    for algorithm in [Algorithm::LeastConnections, Algorithm::RoundRobin] {
        let mut pool = nat(true, &[1, 3]);
        (pool.balancing.algorithm, pool.balancing.weights) = (algorithm, vec![(0, 1), (1, 3)]);
        let node = Node::serving(socket(true, Protocol::Tcp), pool, ClientSettings::default());
        let mut counts: BTreeMap<SocketAddr, u32> = BTreeMap::new();
        (0..400).for_each(|number| {
            *counts
                .entry(connect(&node, client(true, number), vip(true)).1)
                .or_default() += 1
        });
        assert_eq!(counts.into_values().collect::<Vec<_>>(), [100, 300], "{algorithm:?}");
    }
}

#[test]
fn a_flow_follows_its_pin_even_to_a_draining_endpoint() {
    let (mut pool, socket) = (nat(true, &[1, 1000]), socket(true, Protocol::Udp));
    let pinned = pool.address(0).expect("an endpoint");
    if let Entry::Endpoint { standing, .. } = &mut pool.entries[0] {
        *standing = EndpointPhase::Draining;
    }
    let node = Node::start(1, 4096);
    let key = pool.pin_key(pool.flow_key(socket, client(true, 1)));
    node.forwarder.set_pins(Arc::new(Pins::from_iter([(key, pinned)])));
    node.apply(&plan(socket, pool, ClientSettings::default()));
    let is_pinned = |number| endpoint_of(&node, &udp((client(true, number), vip(true), IN), b"x")) == pinned;
    assert_eq!([1, 2].map(is_pinned), [true, false]);
}

#[test]
fn pin_comes_before_an_entry() {
    let (mut pool, socket) = (nat(true, &[1, 1]), socket(true, Protocol::Tcp));
    pool.affinity.kind = STICKY;
    let node = Node::serving(socket, pool.clone(), ClientSettings::default());
    let from = |port| SocketAddr::new(client(true, 1).ip(), port);
    let own = connect(&node, from(1), vip(true)).1;
    let endpoints = [0, 1].map(|index| pool.address(index).expect("an endpoint"));
    let other = endpoints[usize::from(endpoints[0] == own)];
    let key_of = |client| pool.pin_key(pool.flow_key(socket, client));
    let mut pins = Pins::from_iter([(key_of(from(1)), other)]);
    pins.set_client_pool(pool.number, Some((None, endpoints.into())));
    node.forwarder.set_pins(Arc::new(pins));
    node.apply(&plan(socket, pool.clone(), ClientSettings::default()));
    assert_eq!(connect(&node, from(2), vip(true)).1, other);
}

#[test]
fn routes_with_equal_tables_change_independently() {
    let (shared, other) = (nat(true, &[1, 1]), nat(true, &[0, 0, 1]));
    let node = Node::start(1, 4096);
    // More than the kernel is given at once.
    let ports = 2000..2040;
    let apply = |changed: std::ops::Range<u16>| {
        let listeners = ports.clone().map(|port| {
            let mut pool = if changed.contains(&port) {
                nat(true, &[0, 0, 1])
            } else {
                shared.clone()
            };
            (pool.number.0, pool.id.rule) = (port.into(), port);
            let socket = guideway_plan::node::SocketKey {
                port,
                ..socket(true, Protocol::Tcp)
            };
            crate::bed::listener(("default", &port.to_string()), socket, pool, ClientSettings::default())
        });
        node.apply(&guideway_plan::Plan::new(1, SEED, listeners.collect()));
    };
    for (round, changed) in (0..).zip([0..0, 2000..2001, 2001..2040, 0..0]) {
        apply(changed.clone());
        for port in ports.clone() {
            let to = SocketAddr::new(vip(true).ip(), port);
            let endpoint = endpoint_of(&node, &syn(client(true, round), to));
            let pool = if changed.contains(&port) { &other } else { &shared };
            assert!(pool.entry(endpoint).is_some(), "round {round}, port {port}: {endpoint}");
        }
    }
}
