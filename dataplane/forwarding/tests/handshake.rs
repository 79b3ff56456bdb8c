//! Only a real handshake opens a connection, and only an endpoint's own failure counts against it.

use std::net::SocketAddr;

use etherparse::TcpHeader;
use guideway_forwarding::{Event, Failure};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientSettings, Why};
use guideway_plan::session::SessionState::{Connecting, Established};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, ip, syn, tcp};
use crate::bed::{DROP, Node, REDIRECT, active_active, client, exchange, mode, plan, pool, socket, until, vip};
use crate::packets::serving;

fn ack(client: SocketAddr, number: u32) -> Vec<u8> {
    tcp((client, vip(client.is_ipv4()), IN), "", (101, Some(number)), &[])
}

fn syn_ack((source, endpoint): (SocketAddr, SocketAddr)) -> Vec<u8> {
    tcp((endpoint, source, IN), "S", (500, Some(101)), &[])
}

fn open(node: &Node, client: SocketAddr) -> (SocketAddr, SocketAddr) {
    ends(&node.forward(&syn(client, vip(client.is_ipv4())))).expect("TCP")
}

#[test]
fn blind_ack_completes_no_handshake() {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let path = open(&node, client);
    node.forward(&ack(client, 12_345));
    assert_eq!(node.state(client), Some(Connecting), "before the SYN-ACK");
    node.forward(&syn_ack(path));
    for number in [12_345, 500, 502] {
        node.forward(&ack(client, number));
        assert_eq!(node.state(client), Some(Connecting), "{number}");
    }
    node.forward(&ack(client, 501));
    assert_eq!(node.state(client), Some(Established));
}

#[test]
fn bare_ack_of_the_endpoint_completes_no_handshake() {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let (source, endpoint) = open(&node, client);
    // From TIME-WAIT, and then from SYN-RECEIVED.
    node.forward(&tcp((endpoint, source, IN), "", (9000, Some(3_000_000_000)), &[]));
    node.forward(&syn_ack((source, endpoint)));
    node.forward(&tcp((endpoint, source, IN), "", (501, Some(101)), &[]));
    assert_eq!(node.state(client), Some(Connecting));
    node.forward(&ack(client, 501));
    assert_eq!(node.state(client), Some(Established));
}

fn nat_with_bgp() -> [Node; 2] {
    let pool = pool(true, &[1], mode(ForwardingMode::Nat));
    active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()))
}

#[test]
fn syn_ack_through_another_node_verifies_the_ack() {
    let (nodes, blind, real) = (nat_with_bgp(), client(true, 1), client(true, 2));
    for (client, number) in [(blind, 499), (real, 501)] {
        let path = open(&nodes[0], client);
        until("the replica", || {
            exchange(&nodes);
            (ends(&nodes[1].run(&syn_ack(path)).frame) == Some((vip(true), client))).then_some(())
        });
        nodes[0].forward(&ack(client, number));
    }
    until("the peer's report", || {
        exchange(&nodes);
        (nodes[0].state(real) == Some(Established)).then_some(())
    });
    assert_eq!(nodes[0].state(blind), Some(Connecting));
}

#[test]
fn reply_without_a_flow_goes_to_the_node_of_its_port_twice_at_most() {
    let nodes = nat_with_bgp();
    let (source, endpoint) = open(&nodes[0], client(true, 1));
    // No flow has this port, which is in the same node's share.
    let other = SocketAddr::new(
        source.ip(),
        if source.port() > 20_000 {
            source.port() - 1
        } else {
            source.port() + 1
        },
    );
    let ttl_after = |ttl| {
        let run = nodes[1].run(&tcp((endpoint, other, ttl), "S", (500, Some(101)), &[]));
        (run.action == REDIRECT && ends(&run.frame) == Some((endpoint, other))).then(|| run.frame[22])
    };
    assert_eq!([IN, 255, 254].map(ttl_after), [Some(254), Some(254), Some(253)]);
    assert!(
        ttl_after(3).is_none_or(|ttl| ttl < 3),
        "a second chance must not start again"
    );
    assert!(
        ttl_after(253).is_none_or(|ttl| ttl < 16),
        "it is left to the second chances"
    );
}

#[test]
fn ack_is_accepted_when_the_node_of_the_syn_ack_is_lost() {
    let (nodes, silent, real) = (nat_with_bgp(), client(true, 1), client(true, 2));
    open(&nodes[0], silent);
    open(&nodes[0], real);
    nodes[0].forward(&ack(real, 501));
    until("the handshake", || {
        (nodes[0].state(real) == Some(Established)).then_some(())
    });
    assert_ne!(nodes[0].state(silent), Some(Established));
}

fn two_endpoints(is_ipv4: bool, forwarding: ForwardingMode) -> Node {
    let pool = pool(is_ipv4, &[1, 1], mode(forwarding));
    Node::serving(socket(is_ipv4, Protocol::Tcp), pool, ClientSettings::default())
}

/// Retransmits SYNs until each has gone to a second endpoint.
fn redispatch(node: &Node, frames: &[Vec<u8>]) {
    until("the redispatch", || {
        let is_done = |frame: &&Vec<u8>| {
            let session = ends(frame).and_then(|(client, _)| node.session(client));
            session.is_some_and(|row| row.why == Some(Why::Redispatch))
        };
        let pending: Vec<&Vec<u8>> = frames.iter().filter(|frame| !is_done(frame)).collect();
        pending.iter().for_each(|frame| drop(node.run(frame)));
        pending.is_empty().then_some(())
    });
}

/// The failures of endpoints so far. A connection that opens last shows that the sweep has seen the other flows.
fn failures(node: &Node, is_ipv4: bool) -> Vec<Event> {
    let last = client(is_ipv4, 99);
    node.run(&syn_ack(open(node, last)));
    node.forward(&ack(last, 501));
    node.wait_for(Event::Opened);
    let is_failure = |event: &Event| matches!(event, Event::Redispatched(_) | Event::AttemptFailed(_));
    node.events().into_iter().filter(is_failure).collect()
}

fn syn_with_options(client: SocketAddr, options: &[u8]) -> Vec<u8> {
    let (vip, mut frame) = (vip(client.is_ipv4()), Vec::new());
    let mut header = TcpHeader::new(client.port(), vip.port(), 100, 1000);
    header.syn = true;
    header.set_options_raw(options).expect("at most 40 bytes");
    let segment = ip(client.ip(), vip.ip(), IN).tcp_header(header);
    segment.write_to_vec(&mut frame, &[]).expect("a frame");
    frame
}

#[test]
fn undeliverable_syn_is_no_failure_of_the_endpoint() {
    for (is_ipv4, forwarding) in [
        (true, ForwardingMode::Nat),
        (false, ForwardingMode::Nat),
        (true, ForwardingMode::DirectReturn),
    ] {
        let (node, vip) = (two_endpoints(is_ipv4, forwarding), vip(is_ipv4));
        let with = |number, ttl, payload: &[u8]| tcp((client(is_ipv4, number), vip, ttl), "S", (100, None), payload);
        let damaged = |number, place: usize| {
            let mut frame = with(number, IN, &[]);
            frame[place] ^= 1;
            frame
        };
        let md5_signature = [&[1, 1, 19, 18][..], &[7; 16]].concat();
        let frames = [
            with(1, 1, &[]),
            with(2, 2, &[]),
            with(3, IN, &[0; 1500]),
            // The TCP checksum; then that of the IPv4 header, or the window.
            damaged(4, if is_ipv4 { 50 } else { 70 }),
            damaged(5, if is_ipv4 { 24 } else { 68 }),
            syn_with_options(client(is_ipv4, 6), &md5_signature),
        ];
        redispatch(&node, &frames);
        assert_eq!(failures(&node, is_ipv4), [], "{forwarding:?}");
    }
}

#[test]
fn unanswered_syn_is_a_failure_of_the_endpoint() {
    // MSS, SACK, timestamps and window scale, as Linux sends them.
    let options = [2, 4, 5, 180, 4, 2, 8, 10, 1, 2, 3, 4, 0, 0, 0, 0, 1, 3, 3, 7];
    for is_ipv4 in [true, false] {
        let node = two_endpoints(is_ipv4, ForwardingMode::Nat);
        let frames = [
            syn(client(is_ipv4, 1), vip(is_ipv4)),
            syn_with_options(client(is_ipv4, 2), &options),
        ];
        redispatch(&node, &frames);
        assert_eq!(failures(&node, is_ipv4), [Event::Redispatched(Failure::TimedOut); 2]);
    }
}

#[test]
fn reset_for_a_blind_ack_is_no_refusal() {
    let (node, client) = (two_endpoints(true, ForwardingMode::Nat), client(true, 1));
    let (source, endpoint) = open(&node, client);
    node.forward(&syn_ack((source, endpoint)));
    node.forward(&ack(client, 12_345));
    assert_ne!(
        node.run(&tcp((endpoint, source, IN), "R", (12_345, None), &[])).action,
        DROP
    );
    assert_eq!(open(&node, client), (source, endpoint));
    assert_eq!(failures(&node, true), []);
}
