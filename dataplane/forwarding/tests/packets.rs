//! Translation, ICMP, fragments and malformed packets, in IPv4 and IPv6.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use etherparse::{Ipv4Header, SlicedPacket, TransportSlice};
use guideway_forwarding::{Event, Reason};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::session::SessionState;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, OUT, ends, ip, syn, tcp, udp};
use crate::bed::{DROP, Node, PASS, REDIRECT, client, host, mode, pool, socket, vip};

const FAMILIES: [bool; 2] = [true, false];

pub(crate) fn serving(is_ipv4: bool, protocol: Protocol, forwarding: ForwardingMode) -> Node {
    Node::serving(
        socket(is_ipv4, protocol),
        pool(is_ipv4, &[1], mode(forwarding)),
        ClientSettings::default(),
    )
}

/// Opens a connection in which the client's next sequence number is 101 and the endpoint's 501. Returns source and endpoint.
pub(crate) fn connect(node: &Node, client: SocketAddr, vip: SocketAddr) -> (SocketAddr, SocketAddr) {
    let (source, endpoint) = ends(&node.forward(&syn(client, vip))).expect("TCP");
    node.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
    node.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
    (source, endpoint)
}

#[test]
fn nat_translates_both_directions_and_follows_the_connection_to_its_end() {
    for is_ipv4 in FAMILIES {
        let (node, client, vip) = (
            serving(is_ipv4, Protocol::Tcp, ForwardingMode::Nat),
            client(is_ipv4, 1),
            vip(is_ipv4),
        );
        let (source, endpoint) = connect(&node, client, vip);
        assert_eq!(
            (source.ip(), endpoint),
            (host(is_ipv4, 201), SocketAddr::new(host(is_ipv4, 11), 8080))
        );
        for _retransmission in 0..2 {
            let request = |path| tcp(path, "", (101, Some(501)), b"request");
            assert_eq!(
                node.forward(&request((client, vip, IN))),
                request((source, endpoint, OUT))
            );
        }
        let reply = |path| tcp(path, "F", (501, Some(108)), b"reply");
        assert_eq!(node.forward(&reply((endpoint, source, IN))), reply((vip, client, OUT)));
        let rows = node.sessions();
        assert_eq!(
            (rows[0].bytes, rows[0].state, rows[0].endpoint),
            ([7, 5], SessionState::HalfClosed, Some(endpoint))
        );
        node.forward(&tcp((client, vip, IN), "F", (108, Some(507)), &[]));
        node.wait_for(Event::Closed(Reason::BackendFin));
        node.forward(&tcp((endpoint, source, IN), "", (507, Some(109)), &[]));
    }
}

#[test]
fn direct_return_changes_no_byte() {
    for is_ipv4 in FAMILIES {
        let node = serving(is_ipv4, Protocol::Tcp, ForwardingMode::DirectReturn);
        let path = (client(is_ipv4, 1), vip(is_ipv4), IN);
        for frame in [syn(path.0, path.1), tcp(path, "", (101, Some(501)), b"request")] {
            assert_eq!(node.forward(&frame), frame);
        }
    }
}

#[test]
fn a_packet_without_a_mapping_is_dropped_and_other_traffic_is_untouched() {
    for is_ipv4 in FAMILIES {
        let (node, client, vip) = (
            serving(is_ipv4, Protocol::Tcp, ForwardingMode::Nat),
            client(is_ipv4, 1),
            vip(is_ipv4),
        );
        let at = |number, port| SocketAddr::new(host(is_ipv4, number), port);
        for to in [vip, at(201, 2000)] {
            assert_eq!(
                node.run(&tcp((client, to, IN), "", (101, Some(501)), b"x")).action,
                DROP,
                "{to}"
            );
        }
        let mut ping = Vec::new();
        let echo = ip(client.ip(), vip.ip(), IN);
        let written = match is_ipv4 {
            true => echo.icmpv4_echo_request(1, 1).write_to_vec(&mut ping, &[]),
            false => echo.icmpv6_echo_request(1, 1).write_to_vec(&mut ping, &[]),
        };
        written.expect("a frame");
        let others = [
            syn(client, at(1, 22)),
            syn(client, at(100, 22)),
            udp((client, vip, IN), b"x"),
            udp((client, at(1, 7446), IN), &[0; 120]),
            ping,
        ];
        for frame in others {
            let run = node.run(&frame);
            assert_eq!((run.action, run.frame), (PASS, frame));
        }
    }
}

#[test]
fn a_blind_reset_does_not_end_a_flow() {
    let (node, client, vip) = (
        serving(true, Protocol::Tcp, ForwardingMode::Nat),
        client(true, 1),
        vip(true),
    );
    connect(&node, client, vip);
    node.forward(&tcp((client, vip, IN), "R", (2_000_000_000, None), &[]));
    node.forward(&tcp((client, vip, IN), "S", (7, None), &[]));
    assert_eq!(node.sessions()[0].state, SessionState::Established);
    node.forward(&tcp((client, vip, IN), "R", (101, None), &[]));
    node.wait_for(Event::Closed(Reason::ClientRst));
}

#[test]
fn a_closed_session_resets_both_sides_with_their_sequence_numbers() {
    let (node, client, vip) = (
        serving(true, Protocol::Tcp, ForwardingMode::Nat),
        client(true, 1),
        vip(true),
    );
    let (source, endpoint) = connect(&node, client, vip);
    assert!(node.forwarder.close_session(node.sessions()[0].id, Reason::Killed));
    let reset_of = |frame: &[u8], path| match SlicedPacket::from_ethernet(frame).ok()?.transport? {
        TransportSlice::Tcp(tcp) if tcp.rst() && ends(frame) == Some(path) => Some(tcp.sequence_number()),
        _ => None,
    };
    node.sent(|frame| reset_of(frame, (source, endpoint)) == Some(101));
    assert_eq!(
        node.run(&tcp((client, vip, IN), "", (101, Some(777)), &[])).action,
        DROP
    );
    node.sent(|frame| reset_of(frame, (vip, client)) == Some(777));
    node.wait_for(Event::Closed(Reason::Killed));
}

/// "Too big" from `router` about a packet, of which it quotes the IP header and the ports.
pub(crate) fn too_big((router, to, ttl): (IpAddr, IpAddr, u8), about: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    let written = match router.is_ipv4() {
        true => ip(router, to, ttl)
            .icmpv4_raw(3, 4, [0, 0, 5, 20])
            .write_to_vec(&mut frame, &about[14..14 + 28]),
        false => ip(router, to, ttl)
            .icmpv6_raw(2, 0, [0, 0, 5, 20])
            .write_to_vec(&mut frame, &about[14..14 + 48]),
    };
    written.expect("a frame");
    frame
}

#[test]
fn too_big_errors_are_translated_for_the_client_and_kept_from_the_endpoint() {
    for is_ipv4 in FAMILIES {
        let (node, client, vip) = (
            serving(is_ipv4, Protocol::Tcp, ForwardingMode::Nat),
            client(is_ipv4, 1),
            vip(is_ipv4),
        );
        let (source, endpoint) = connect(&node, client, vip);
        let segment = |from, to| tcp((from, to, IN), "", (1, Some(1)), &[0; 1400]);
        let error = too_big((host(is_ipv4, 254), source.ip(), IN), &segment(source, endpoint));
        assert_eq!(
            node.forward(&error),
            too_big((vip.ip(), client.ip(), OUT), &segment(client, vip))
        );
        // The endpoint would apply it to all clients. The first error is forged, and the second lowers the MTU.
        let reply = tcp((endpoint, source, IN), "", (501, Some(101)), &[0; 1400]);
        for (sequence, is_whole) in [(2_000_000_000, true), (501, false)] {
            let quote = tcp((vip, client, IN), "", (sequence, Some(101)), &[0; 1400]);
            assert_eq!(
                node.run(&too_big((host(is_ipv4, 254), vip.ip(), IN), &quote)).action,
                DROP
            );
            assert_eq!(node.run(&reply).action == REDIRECT, is_whole, "{sequence}");
        }
    }
}

#[test]
fn a_packet_above_the_outgoing_mtu_is_answered_with_icmp() {
    let (node, client, vip) = (
        serving(true, Protocol::Tcp, ForwardingMode::Nat),
        client(true, 1),
        vip(true),
    );
    connect(&node, client, vip);
    assert_eq!(
        node.run(&tcp((client, vip, IN), "", (101, Some(501)), &[0; 1461]))
            .action,
        DROP
    );
    node.sent(|frame| {
        frame.len() > 42 && frame[23] == 1 && frame[34..36] == [3, 4] && frame[40..42] == 1500_u16.to_be_bytes()
    });
}

/// A UDP frame as two fragments, the first with 16 bytes of payload.
pub(crate) fn fragments(whole: &[u8], id: u32) -> [Vec<u8>; 2] {
    let is_ipv4 = whole[12] == 0x08;
    let [high, low] = [id >> 16, id & 0xffff].map(|half| u16::try_from(half).expect("16 bits"));
    let (headers, datagram) = whole.split_at(if is_ipv4 { 34 } else { 54 });
    [(0_u16, &datagram[..24], 1), (24, &datagram[24..], 0)].map(|(offset, part, more)| {
        let (mut frame, length) = (headers.to_vec(), u16::try_from(part.len()).expect("short"));
        if is_ipv4 {
            frame[16..22].copy_from_slice(
                [20 + length, low, (more << 13) | (offset / 8)]
                    .map(u16::to_be_bytes)
                    .as_flattened(),
            );
            let checksum = Ipv4Header::from_slice(&frame[14..])
                .expect("a header")
                .0
                .calc_header_checksum();
            frame[24..26].copy_from_slice(&checksum.to_be_bytes());
        } else {
            frame[18..20].copy_from_slice(&(8 + length).to_be_bytes());
            frame[20] = 44;
            frame.extend([17 << 8, offset | more, high, low].map(u16::to_be_bytes).as_flattened());
        }
        [&frame, part].concat()
    })
}

#[test]
fn fragments_follow_their_first() {
    for is_ipv4 in FAMILIES {
        let (node, client, vip) = (
            serving(is_ipv4, Protocol::Udp, ForwardingMode::Nat),
            client(is_ipv4, 1),
            vip(is_ipv4),
        );
        let (source, endpoint) = ends(&node.forward(&udp((client, vip, IN), b"x"))).expect("UDP");
        for (before, after) in [
            ((client, vip, IN), (source, endpoint, OUT)),
            ((endpoint, source, IN), (vip, client, OUT)),
        ] {
            let parts = fragments(&udp(before, &[7; 40]), 77);
            let forwarded = parts.map(|part| node.forward(&part));
            assert_eq!(forwarded, fragments(&udp(after, &[7; 40]), fragment_id(&forwarded[0])));
        }
    }
}

fn fragment_id(frame: &[u8]) -> u32 {
    let field = if frame[12] == 0x08 { 18..20 } else { 58..62 };
    frame[field].iter().fold(0, |id, byte| id << 8 | u32::from(*byte))
}

#[test]
fn equal_fragment_ids_of_different_clients_are_separated() {
    for is_ipv4 in FAMILIES {
        let node = serving(is_ipv4, Protocol::Udp, ForwardingMode::Nat);
        let ids = (0..20).map(|number| {
            let [first, _] = fragments(&udp((client(is_ipv4, number), vip(is_ipv4), IN), &[7; 40]), 77);
            fragment_id(&node.forward(&first))
        });
        // They are random, so two may be equal.
        assert!(ids.collect::<BTreeSet<u32>>().len() > 15);
    }
}

#[test]
fn icmp_error_does_not_end_a_flow() {
    let (client, vip) = (client(true, 1), vip(true));
    let unreachable = |about: &[u8], to: SocketAddr| {
        let mut frame = Vec::new();
        let error = ip(host(true, 254), to.ip(), IN).icmpv4_raw(3, 3, [0; 4]);
        error.write_to_vec(&mut frame, &about[14..14 + 28]).expect("a frame");
        frame
    };
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let node = serving(true, protocol, ForwardingMode::Nat);
        let packet = |from, to| match protocol {
            Protocol::Tcp => tcp((from, to, IN), "", (101, Some(501)), &[]),
            Protocol::Udp => udp((from, to, IN), b"x"),
        };
        if protocol == Protocol::Tcp {
            connect(&node, client, vip);
        }
        let (source, endpoint) = ends(&node.forward(&packet(client, vip))).expect("TCP or UDP");
        node.forward(&unreachable(&packet(vip, client), vip));
        node.forward(&unreachable(&packet(source, endpoint), source));
        assert_eq!(ends(&node.forward(&packet(client, vip))), Some((source, endpoint)));
        let unknown = packet(source, SocketAddr::new(endpoint.ip(), 9));
        assert_eq!(node.run(&unreachable(&unknown, source)).action, DROP);
    }
}

#[test]
fn malformed_packets_are_dropped_and_create_nothing() {
    let (node, client, vip) = (
        serving(true, Protocol::Tcp, ForwardingMode::Nat),
        client(true, 1),
        vip(true),
    );
    let damage = [
        ("version", 14, 0x55),
        ("header length", 14, 0x44),
        ("total length", 17, 99),
        ("data offset", 46, 0x40),
        ("long data offset", 46, 0xf0),
        ("SYN and FIN", 47, 3),
        ("no flags", 47, 0),
    ];
    for (what, place, byte) in damage {
        let mut frame = syn(client, vip);
        frame[place] = byte;
        assert_eq!(node.run(&frame).action, DROP, "{what}");
    }
    assert_eq!(node.run(&syn(client, vip)[..44]).action, DROP, "truncated");
    assert_eq!(node.sessions(), []);
}
