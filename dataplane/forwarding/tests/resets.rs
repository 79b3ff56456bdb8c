//! Blind segments do not end a connection (RFC 5961), and real resets do.

use std::net::SocketAddr;

use guideway_forwarding::{Event, Reason};
use guideway_plan::node::Protocol;
use guideway_plan::session::SessionState::Established;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, syn, tcp};
use crate::bed::{Node, client, vip};
use crate::packets::{connect, serving};

type Path = (SocketAddr, SocketAddr, u8);

/// An open NAT connection, with the paths of the client's and the endpoint's packets.
fn nat() -> (Node, Path, Path) {
    let (node, client) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), client(true, 1));
    let (source, endpoint) = connect(&node, client, vip(true));
    (node, (client, vip(true), IN), (endpoint, source, IN))
}

fn reset(path: Path, sequence: u32) -> Vec<u8> {
    tcp(path, "R", (sequence, None), &[])
}

#[test]
fn in_window_reset_is_forwarded_and_ends_nothing() {
    let (node, request, reply) = nat();
    for (path, next) in [(request, 101), (reply, 501)] {
        for sequence in [next - 1, next + 1, next + 30_000] {
            node.forward(&reset(path, sequence));
            assert_eq!(node.state(request.0), Some(Established), "{sequence}");
        }
    }
    // The challenge ACK gets an exact reset from a client that has really closed.
    node.forward(&tcp(reply, "", (501, Some(101)), &[]));
    node.forward(&reset(request, 101));
    node.wait_for(Event::Closed(Reason::ClientRst));
}

#[test]
fn blind_segment_does_not_choose_the_number_of_a_reset() {
    for (flags, payload) in [("", &b"x"[..]), ("F", &[])] {
        let (node, request, _) = nat();
        node.forward(&tcp(request, flags, (5000, Some(501)), payload));
        node.forward(&reset(request, 5001));
        assert!(node.session(request.0).is_some(), "{flags}");
    }
}

#[test]
fn lost_fin_is_not_counted_as_a_byte() {
    let (node, _, reply) = nat();
    node.forward(&tcp(reply, "", (501, Some(101)), b"data"));
    node.forward(&tcp(reply, "", (506, Some(101)), &[]));
    for _ in 0..2 {
        node.forward(&tcp(reply, "F", (505, Some(101)), &[]));
        assert_eq!(node.sessions()[0].bytes, [0, 4]);
    }
}

#[test]
fn direct_return_validates_resets_and_acknowledgements() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::DirectReturn);
    let path = (client(true, 1), vip(true), IN);
    node.forward(&syn(path.0, path.1));
    node.forward(&tcp(path, "", (101, Some(501)), &[]));
    for frame in [
        reset(path, 102),
        tcp(path, "F", (5000, None), &[]),
        tcp(path, "F", (5000, Some(2_000_000_000)), &[]),
        tcp(path, "", (5000, Some(2_000_000_000)), b"x"),
        reset(path, 5001),
    ] {
        node.forward(&frame);
        assert_eq!(node.state(path.0), Some(Established));
    }
    node.forward(&reset(path, 101));
    node.wait_for(Event::Closed(Reason::ClientRst));
}

#[test]
fn reset_after_reordered_segments_ends_the_connection() {
    let (node, request, reply) = nat();
    node.forward(&tcp(request, "", (104, Some(501)), b"def"));
    node.forward(&tcp(request, "", (101, Some(501)), b"abc"));
    node.forward(&tcp(reply, "", (501, Some(107)), &[]));
    assert_eq!(node.sessions()[0].bytes, [6, 0]);
    node.forward(&reset(request, 107));
    node.wait_for(Event::Closed(Reason::ClientRst));
}

#[test]
fn reset_of_a_restarted_endpoint_ends_the_connection() {
    let (node, request, reply) = nat();
    // The client never gets this, so the reset for its next segment has an older number.
    node.forward(&tcp(reply, "", (501, Some(101)), b"lost"));
    node.forward(&tcp(request, "", (101, Some(501)), b"x"));
    node.forward(&reset(reply, 501));
    node.wait_for(Event::Closed(Reason::BackendRst));
}
