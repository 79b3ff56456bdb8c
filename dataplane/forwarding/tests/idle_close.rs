//! A connection is closed as idle only between two requests, and its client gets a FIN.

use std::net::SocketAddr;
use std::time::Duration;

use etherparse::{SlicedPacket, TransportSlice};
use guideway_accounting::IdleSession;
use guideway_forwarding::{Event, Reason};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp};
use crate::bed::{DROP, Node, REDIRECT, client, mode, plan, pool, socket, until, vip};
use crate::packets::{connect, serving};

type Path = (SocketAddr, SocketAddr, u8);

/// A NAT connection with one exchange of four bytes each way, and the paths of the client's and the endpoint's packets.
fn answered() -> (Node, Path, Path) {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let (source, endpoint) = connect(&node, client, vip(true));
    let (request, reply) = ((client, vip(true), IN), (endpoint, source, IN));
    node.forward(&tcp(request, "", (101, Some(501)), b"ping"));
    node.forward(&tcp(reply, "", (501, Some(105)), b"pong"));
    (node, request, reply)
}

fn close(node: &Node) -> bool {
    let row = &node.sessions()[0];
    let (id, bytes, min_idle) = (row.id, row.bytes, Duration::ZERO);
    (node.forwarder).close_idle_session(&IdleSession { id, bytes, min_idle }, Reason::Drained)
}

/// Waits for a segment toward the sender of `path` with these flags and this sequence number.
fn expect(node: &Node, (to, from, _): Path, (fin, rst): (bool, bool), sequence: u32) {
    node.sent(|frame| {
        let transport = SlicedPacket::from_ethernet(frame).ok().and_then(|packet| packet.transport);
        let is_it = matches!(transport, Some(TransportSlice::Tcp(tcp)) if (tcp.fin(), tcp.rst(), tcp.sequence_number()) == (fin, rst, sequence));
        is_it && ends(frame) == Some((from, to))
    });
}

const FIN: (bool, bool) = (true, false);
const RST: (bool, bool) = (false, true);
const ACK: (bool, bool) = (false, false);

#[test]
fn request_keeps_the_connection_until_it_is_answered() {
    let (node, request, reply) = answered();
    // Enough exchanges for the fast path.
    for (asked, told) in (0..20).map(|exchange| (105 + 4 * exchange, 505 + 4 * exchange)) {
        node.forward(&tcp(request, "", (asked, Some(told)), b"ping"));
        node.forward(&tcp(reply, "", (told, Some(asked + 4)), &[]));
        node.forward(&tcp(reply, "", (told - 4, Some(asked + 4)), b"pong"));
        assert!(!node.sessions()[0].is_answered && !close(&node));
        node.forward(&tcp(reply, "", (told, Some(asked + 4)), b"pong"));
        node.forward(&tcp(request, "", (asked + 4, Some(told + 4)), &[]));
        assert!(node.sessions()[0].is_answered);
    }
    assert!(close(&node));
    expect(&node, request, FIN, 585);
    expect(&node, reply, RST, 185);
    node.wait_for(Event::Closed(Reason::Drained));
    assert_eq!(node.run(&tcp(request, "F", (185, Some(586)), &[])).action, DROP);
    expect(&node, request, ACK, 586);
    assert_eq!(node.run(&tcp(request, "", (185, Some(586)), b"ping")).action, DROP);
    expect(&node, request, RST, 586);
}

#[test]
fn next_request_confirms_the_answer_and_reaches_no_endpoint() {
    let (node, request, _) = answered();
    assert!(close(&node));
    assert_eq!(node.run(&tcp(request, "", (105, Some(505)), b"ping")).action, DROP);
    // A client that never acknowledges the FIN is reset.
    for flags in [FIN, FIN, RST] {
        expect(&node, request, flags, 505);
    }
}

#[test]
fn lost_answer_is_retransmitted_before_the_close() {
    let (node, request, reply) = answered();
    assert!(close(&node));
    node.run(&tcp(request, "", (105, Some(501)), &[]));
    let answer = tcp(reply, "", (501, Some(105)), b"pong");
    until("the flow is thawed", || {
        (node.run(&answer).action == REDIRECT).then_some(())
    });
    node.forward(&tcp(request, "", (105, Some(505)), &[]));
    assert!(close(&node));
    expect(&node, request, FIN, 505);
}

#[test]
fn direct_return_is_never_answered() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::DirectReturn);
    node.forward(&syn(client(true, 1), vip(true)));
    node.forward(&tcp((client(true, 1), vip(true), IN), "", (101, Some(501)), &[]));
    assert!(!close(&node));
}

/// Node 2, which has no address, once it has taken over a connection in whose last report each side had sent so many bytes. The client
/// has sent one ACK through it since, with these numbers.
fn taken_over(reported: (&[u8], &[u8]), (sequence, ack): (u32, u32)) -> Node {
    let (first, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let (source, endpoint) = connect(&first, client, vip(true));
    let (request, reply) = ((client, vip(true), IN), (endpoint, source, IN));
    let asked = 101 + u32::try_from(reported.0.len()).expect("a few bytes");
    first.forward(&tcp(request, "", (101, Some(501)), reported.0));
    first.forward(&tcp(reply, "", (501, Some(asked)), reported.1));
    let second = Node::start(2, 4096);
    let pool = pool(true, &[1], mode(ForwardingMode::Nat));
    second.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    second.pull_from(&first);
    second.forward(&tcp(request, "", (sequence, Some(ack)), &[]));
    until("the takeover", || second.sessions().pop());
    second
}

#[test]
fn acknowledgement_after_a_takeover_shows_the_answer_to_a_reported_request() {
    for reported in [(&b"ping"[..], &b"pong"[..]), (b"ping", b"")] {
        assert!(
            taken_over(reported, (105, 505)).sessions()[0].is_answered,
            "{reported:?}"
        );
    }
    assert!(!taken_over((b"ping", b""), (105, 501)).sessions()[0].is_answered);
}

/// The numbers do not tell which side has sent last.
#[test]
fn connection_with_an_unreported_request_is_busy_until_its_next_answer() {
    let (node, request) = (
        taken_over((b"ping", b"pong"), (109, 509)),
        (client(true, 1), vip(true), IN),
    );
    let (source, endpoint) = ends(&node.forward(&tcp(request, "", (109, Some(509)), &[]))).expect("TCP");
    assert!(!node.sessions()[0].is_answered);
    node.forward(&tcp((endpoint, source, IN), "", (509, Some(109)), b"pong"));
    assert!(node.sessions()[0].is_answered);
}
