//! The client of a handed-over connection cannot replay the endpoint's SYN cookie, and the guard against that does not stall it.

use std::net::SocketAddr;

use etherparse::{NetSlice, SlicedPacket, TcpHeader, TcpOptionElement, TransportSlice};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ip};
use crate::bed::{Node, client, host, mode, plan, pool, socket, vip};
use crate::released::{golden, receive};

/// The next sequence numbers of the client and of the endpoint, as each side knows them. They are those of the case
/// `handshake-difference` in `src/released/stream.rs`.
const AT_CLIENT: [u32; 2] = [101, 501];
const AT_ENDPOINT: [u32; 2] = [0x4050_6070, 0x8090_a0b0];
/// The endpoint's sequence number that would complete the proxy's handshake again, if the client's next segment acknowledged it.
const COOKIE_ACK: u32 = AT_ENDPOINT[0] + 0xa1b2_c3d4;

#[test]
fn a_segment_that_matches_the_cookie_is_shifted() {
    let node = handed_over();
    for (distance, payload, (added_to_sequence, added_to_ack)) in [
        (-9, 100, (0, 0)),
        (-8, 100, (0, -16)),
        (8, 100, (0, -16)),
        (9, 100, (0, 0)),
        (0, 0, (16, 0)),
        (9, 0, (0, 0)),
    ] {
        let ack = COOKIE_ACK.wrapping_add_signed(distance);
        let numbers = (AT_CLIENT[0], ack - AT_ENDPOINT[1] + AT_CLIENT[1]);
        let header = forward(&node, (client(true, 1), vip(true)), numbers, payload);
        assert_eq!(
            (header.sequence_number, header.acknowledgment_number),
            (
                AT_ENDPOINT[0] + added_to_sequence,
                ack.wrapping_add_signed(added_to_ack)
            ),
            "{payload} bytes at a distance of {distance}"
        );
    }
}

#[test]
fn the_reply_to_a_shifted_segment_echoes_no_timestamp() {
    let node = handed_over();
    let path = (
        SocketAddr::new(host(true, 11), 8080),
        SocketAddr::new(host(true, 201), 20_000),
    );
    for (distance, acknowledged, has_echo) in [
        (8, 0, false),
        (8, 1, false),
        (0, 1448, false),
        (-8, 65_535, false),
        (9, 0, true),
        (-8, 65_536, true),
    ] {
        let numbers = (COOKIE_ACK.wrapping_add_signed(distance), AT_ENDPOINT[0] + acknowledged);
        let header = forward(&node, path, numbers, 0);
        let Some(Ok(TcpOptionElement::Timestamp(value, echo))) = header.options_iterator().next() else {
            panic!("no timestamp in {header:?}")
        };
        assert_eq!(
            (value != 0, echo != 0),
            (true, has_echo),
            "an ACK of {acknowledged} bytes at a distance of {distance}"
        );
    }
}

/// Node 2, which has the flow from its peer and has seen none of its packets.
fn handed_over() -> Node {
    let (node, pool) = (Node::start(2, 4096), pool(true, &[1, 1], mode(ForwardingMode::Nat)));
    node.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    receive(&node, &golden("handshake-difference")["response"]);
    node
}

/// Forwards a segment with timestamps and so many bytes, checks its checksum, and returns its header.
fn forward(node: &Node, (from, to): (SocketAddr, SocketAddr), (sequence, ack): (u32, u32), bytes: usize) -> TcpHeader {
    let segment = ip(from.ip(), to.ip(), IN).tcp(from.port(), to.port(), sequence, 1000);
    let segment = segment.ack(ack).options(&[TcpOptionElement::Timestamp(77_001, 5_001)]);
    let mut frame = Vec::new();
    (segment.expect("they fit").write_to_vec(&mut frame, &vec![7; bytes])).expect("a frame");
    let frame = node.forward(&frame);
    let packet = SlicedPacket::from_ethernet(&frame).expect("a frame");
    let (Some(NetSlice::Ipv4(ip)), Some(TransportSlice::Tcp(tcp))) = (packet.net, packet.transport) else {
        panic!("{frame:?} is not TCP over IPv4")
    };
    let checksum = tcp.calc_checksum_ipv4(ip.header().source(), ip.header().destination());
    assert_eq!(Ok(tcp.checksum()), checksum);
    tcp.to_header()
}
