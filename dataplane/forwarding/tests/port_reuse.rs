//! A SYN for the tuple of an open flow gets a new flow if the old connection is gone, and never ends one that is alive.

use std::net::SocketAddr;
use std::time::Duration;

use etherparse::{SlicedPacket, TransportSlice};
use guideway_forwarding::{Event, Reason};
use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientSettings, Entry, GuardSettings};
use guideway_plan::session::SessionState::{Connecting, Established};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp};
use crate::bed::{
    DROP, Node, PASS, REDIRECT, active_active, client, exchange, host, mode, plan, pool, socket, until, vip,
};
use crate::packets::{connect, serving};

/// Well beyond the time that three SYNs need to replace a flow.
const PATIENCE: Duration = Duration::from_secs(3);

/// A plan whose one endpoint is the host with this number, and whose limit the old flow uses up.
fn only(endpoint: u8, forwarding: ForwardingMode) -> Plan {
    let mut pool = pool(true, &[1], mode(forwarding));
    if let Entry::Endpoint { address, .. } = &mut pool.entries[0] {
        address.set_ip(host(true, endpoint));
    }
    let settings = ClientSettings {
        guard: GuardSettings {
            connections_per_client: Some(1),
            ..GuardSettings::default()
        },
        ..ClientSettings::default()
    };
    plan(socket(true, Protocol::Tcp), pool, settings)
}

fn new_syn(client: SocketAddr) -> Vec<u8> {
    tcp((client, vip(true), IN), "S", (1_000_000_000, None), &[])
}

fn open(node: &Node, client: SocketAddr, forwarding: ForwardingMode) {
    if forwarding == ForwardingMode::Nat {
        connect(node, client, vip(true));
    } else {
        node.forward(&syn(client, vip(true)));
        node.forward(&tcp((client, vip(true), IN), "", (101, Some(501)), &[]));
    }
}

/// Repeats `step` for longer than a replacement takes, and checks that the connection stays. Returns how long it has been idle.
fn assert_kept(node: &Node, client: SocketAddr, mut step: impl FnMut()) -> Duration {
    let first = node.session(client).expect("a session");
    until("the end of the test", || {
        step();
        let row = node.session(client).expect("a session");
        assert_eq!((row.id, row.state), (first.id, Established));
        (row.age > first.age + PATIENCE).then_some(row.idle)
    })
}

#[test]
fn syn_leaves_the_flow_of_a_removed_endpoint() {
    for forwarding in [ForwardingMode::Nat, ForwardingMode::DirectReturn] {
        let (node, client) = (Node::start(1, 4096), client(true, 1));
        node.apply(&only(11, forwarding));
        open(&node, client, forwarding);
        node.apply(&only(12, forwarding));
        let row = until("a new flow", || {
            node.forward(&new_syn(client));
            node.session(client).filter(|row| row.state == Connecting)
        });
        assert_eq!(row.endpoint.map(|endpoint| endpoint.ip()), Some(host(true, 12)));
    }
}

#[test]
fn syn_leaves_the_flow_of_a_silent_endpoint() {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let old = connect(&node, client, vip(true));
    until("a new flow", || {
        ends(&node.forward(&new_syn(client))).filter(|path| *path != old)
    });
}

#[test]
fn syn_leaves_a_flow_that_the_endpoint_has_forgotten() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::Nat);
    for (number, flags, sequence) in [(1, "S", 7000), (2, "R", 0)] {
        let client = client(true, number);
        let (source, endpoint) = connect(&node, client, vip(true));
        node.forward(&new_syn(client));
        let answer = tcp((endpoint, source, IN), flags, (sequence, Some(1_000_000_001)), &[]);
        assert_eq!(node.run(&answer).action, DROP, "{flags}");
        node.forward(&new_syn(client));
        assert_eq!(node.state(client), Some(Connecting), "{flags}");
    }
}

#[test]
fn challenge_ack_keeps_the_connection_of_a_removed_endpoint() {
    let (node, client) = (Node::start(1, 4096), client(true, 1));
    node.apply(&only(11, ForwardingMode::Nat));
    let (source, endpoint) = connect(&node, client, vip(true));
    node.apply(&only(12, ForwardingMode::Nat));
    assert_kept(&node, client, || {
        node.forward(&new_syn(client));
        node.forward(&tcp((endpoint, source, IN), "", (501, Some(101)), &[]));
    });
}

#[test]
fn undeliverable_syn_neither_replaces_nor_refreshes_a_flow() {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    connect(&node, client, vip(true));
    let expiring = tcp((client, vip(true), 2), "S", (7, None), &[]);
    let idle = assert_kept(&node, client, || drop(node.forward(&expiring)));
    assert!(idle >= PATIENCE, "{idle:?}");
}

#[test]
fn syn_keeps_a_direct_return_flow_of_a_ready_endpoint() {
    let forwarding = ForwardingMode::DirectReturn;
    let (node, client) = (serving(true, Protocol::Tcp, forwarding), client(true, 1));
    open(&node, client, forwarding);
    assert_kept(&node, client, || drop(node.forward(&new_syn(client))));
}

#[test]
fn syn_keeps_a_flow_whose_replies_may_pass_another_node() {
    let (nodes, client) = (active_active(&only(11, ForwardingMode::Nat)), client(true, 1));
    connect(&nodes[0], client, vip(true));
    assert_kept(&nodes[0], client, || {
        exchange(&nodes);
        assert_eq!(nodes[0].run(&new_syn(client)).action, REDIRECT);
    });
}

#[test]
fn node_answers_the_syn_of_a_flow_whose_listener_is_proxied_now() {
    for forwarding in [ForwardingMode::Nat, ForwardingMode::DirectReturn] {
        let (node, client) = (Node::start(1, 4096), client(true, 1));
        node.apply(&only(11, forwarding));
        open(&node, client, forwarding);
        node.apply(&only(11, ForwardingMode::Proxy));
        for ttl in [IN, 2] {
            let answer = node.forward(&tcp((client, vip(true), ttl), "S", (7, None), b"early data"));
            assert_eq!(ends(&answer), Some((vip(true), client)));
            let Ok(Some(TransportSlice::Tcp(answer))) =
                SlicedPacket::from_ethernet(&answer).map(|sliced| sliced.transport)
            else {
                panic!("{answer:?} is no segment");
            };
            let numbers = (answer.sequence_number(), answer.acknowledgment_number());
            assert_eq!((answer.syn(), answer.ack(), numbers), (false, true, (500, 101)));
        }
        assert_eq!(node.state(client), Some(Established));
        node.forward(&tcp((client, vip(true), IN), "R", (101, None), &[]));
        assert_eq!(node.run(&new_syn(client)).action, PASS);
    }
}

/// The router has rehashed, so the reset and the client's next SYN reach a node that does not carry the flow.
#[test]
fn reset_ends_the_session_although_a_syn_for_the_proxy_follows_at_once() {
    let (nodes, client) = (active_active(&only(11, ForwardingMode::Nat)), client(true, 1));
    let [carrier, other] = &nodes;
    connect(carrier, client, vip(true));
    carrier.wait_for(Event::Opened);
    exchange(&nodes);
    for node in &nodes {
        node.apply(&only(11, ForwardingMode::Proxy));
    }
    // This stops the sweep.
    other.forwarder.stand_by();
    other.forward(&tcp((client, vip(true), IN), "R", (101, None), &[]));
    assert_eq!(other.run(&new_syn(client)).action, PASS);
    other.forwarder.activate();
    until("the session ends", || {
        exchange(&nodes);
        carrier
            .events()
            .contains(&Event::Closed(Reason::ClientRst))
            .then_some(())
    });
}

#[test]
fn retransmitted_syn_goes_to_the_proxy_once_the_listener_is_proxied() {
    let (node, client) = (Node::start(1, 4096), client(true, 1));
    node.apply(&only(11, ForwardingMode::Nat));
    node.forward(&new_syn(client));
    node.apply(&only(11, ForwardingMode::Proxy));
    assert_eq!(node.run(&new_syn(client)).action, PASS);
}

#[test]
fn fragment_cannot_overwrite_the_tcp_flags() {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    connect(&node, client, vip(true));
    let fragment = |field: u16| {
        let mut frame = tcp((client, vip(true), IN), "", (101, Some(501)), &[0; 4]);
        frame[20..22].copy_from_slice(&field.to_be_bytes());
        node.run(&frame).action
    };
    // The first fragment, one that follows it, and one at byte 8 of its header.
    assert_eq!([0x2000, 3, 1].map(fragment), [REDIRECT, REDIRECT, DROP]);
}
