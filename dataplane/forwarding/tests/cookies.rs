//! SYN cookies of a flooded NAT listener.

use std::net::SocketAddr;

use aya::programs::TcAttachType;
use etherparse::TcpOptionElement::{
    MaximumSegmentSize, Noop, SelectiveAcknowledgement, SelectiveAcknowledgementPermitted, Timestamp, WindowScale,
};
use etherparse::{NetSlice, SlicedPacket, TcpHeader, TcpOptionElement, TransportSlice};
use guideway_forwarding::{Event, Reason};
use guideway_plan::node::Protocol;
use guideway_plan::session::SessionState;
use guideway_plan::trace::Step;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, ip, syn};
use crate::bed::{DROP, Node, REDIRECT, client, host, mode, plan, pool, socket, until, vip};
use crate::floods::{DENIED, with_acl};
use crate::traces::Trace;

const REAL: u32 = 500_000;
/// The endpoint's initial sequence number and timestamp.
const ISN: u32 = 0xffff_fff0;
const CLOCK: u32 = 77_000;

/// A TCP segment without payload.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Segment {
    path: (SocketAddr, SocketAddr),
    /// "S", "R" or "".
    flags: &'static str,
    sequence: u32,
    ack: Option<u32>,
    window: u16,
    options: Vec<TcpOptionElement>,
}

fn segment(
    path: (SocketAddr, SocketAddr),
    flags: &'static str,
    (sequence, ack): (u32, Option<u32>),
    window: u16,
    options: &[TcpOptionElement],
) -> Segment {
    Segment {
        path,
        flags,
        sequence,
        ack,
        window,
        options: options.to_vec(),
    }
}

impl Segment {
    fn frame(&self) -> Vec<u8> {
        let (from, to) = self.path;
        let mut header = TcpHeader::new(from.port(), to.port(), self.sequence, self.window);
        (header.syn, header.rst) = (self.flags == "S", self.flags == "R");
        (header.ack, header.acknowledgment_number) = (self.ack.is_some(), self.ack.unwrap_or(0));
        header.set_options(&self.options).expect("they fit");
        let mut frame = Vec::new();
        let builder = ip(from.ip(), to.ip(), IN).tcp_header(header);
        builder.write_to_vec(&mut frame, &[]).expect("a frame");
        frame
    }

    /// Checks the checksums, and leaves out padding.
    fn of(frame: &[u8]) -> Option<Segment> {
        let packet = SlicedPacket::from_ethernet(frame).ok()?;
        let TransportSlice::Tcp(tcp) = packet.transport? else {
            return None;
        };
        let checksum = match packet.net? {
            NetSlice::Ipv4(ip) => {
                let header = ip.header().to_header();
                assert_eq!(header.header_checksum, header.calc_header_checksum());
                tcp.calc_checksum_ipv4(header.source, header.destination)
            }
            NetSlice::Ipv6(ip) => tcp.calc_checksum_ipv6(ip.header().source(), ip.header().destination()),
            NetSlice::Arp(_) => return None,
        };
        assert_eq!(Ok(tcp.checksum()), checksum);
        let options = tcp.options_iterator().map(|option| option.expect("a valid option"));
        Some(Segment {
            path: ends(frame)?,
            flags: [("S", tcp.syn()), ("R", tcp.rst())]
                .iter()
                .find(|flag| flag.1)
                .map_or("", |flag| flag.0),
            sequence: tcp.sequence_number(),
            ack: tcp.ack().then(|| tcp.acknowledgment_number()),
            window: tcp.window_size(),
            options: options.filter(|option| *option != Noop).collect(),
        })
    }

    #[track_caller]
    fn through(&self, node: &Node) -> Segment {
        Segment::of(&node.forward(&self.frame())).expect("TCP")
    }

    fn back(&self) -> (SocketAddr, SocketAddr) {
        (self.path.1, self.path.0)
    }

    fn timestamp(&self) -> u32 {
        let Some(Timestamp(value, _)) = self.options.last() else {
            panic!("no timestamp in {self:?}")
        };
        *value
    }
}

fn start(is_ipv4: bool, number: u8) -> Node {
    let (node, pool) = (
        Node::start(number, 4096),
        pool(is_ipv4, &[1, 1], mode(ForwardingMode::Nat)),
    );
    node.forwarder.set_cookie_secret([7; 16]);
    node.apply(&plan(socket(is_ipv4, Protocol::Tcp), pool, with_acl(is_ipv4)));
    node
}

/// Node 1 under pressure. Its wire has no frame of the flood.
fn flooded(is_ipv4: bool) -> Node {
    let node = start(is_ipv4, 1);
    let mut answers = (0..100_000).map(|number| ends(&node.forward(&syn(client(is_ipv4, number), vip(is_ipv4)))));
    assert!(answers.any(|path| path.is_some_and(|(from, _)| from == vip(is_ipv4))));
    crate::admission::wait_for_finding(&node, guideway_plan::diagnosis::Cause::Flooded);
    node
}

fn all_options(mss: u16, scale: u8, timestamps: (u32, u32)) -> [TcpOptionElement; 4] {
    [
        MaximumSegmentSize(mss),
        WindowScale(scale),
        SelectiveAcknowledgementPermitted,
        Timestamp(timestamps.0, timestamps.1),
    ]
}

/// Returns the cookie's SYN-ACK, and the client's answer to it.
fn get_cookie(node: &Node, is_ipv4: bool) -> (Segment, Segment) {
    let path = (client(is_ipv4, REAL), vip(is_ipv4));
    let answer = segment(path, "S", (100, None), 64_240, &all_options(1300, 9, (5000, 0))).through(node);
    let numbers = (101, Some(answer.sequence.wrapping_add(1)));
    let ack = segment(path, "", numbers, 126, &[Timestamp(5001, answer.timestamp())]);
    (answer, ack)
}

fn sent_to(node: &Node, wanted: impl Fn(&Segment) -> bool) -> Segment {
    let frame = node.sent(|frame| Segment::of(frame).is_some_and(|segment| wanted(&segment)));
    Segment::of(&frame).expect("TCP")
}

#[test]
fn a_trace_shows_the_handshake_by_cookie() {
    for is_ipv4 in [true, false] {
        let node = flooded(is_ipv4);
        let mut trace = Trace::start(&node, client(is_ipv4, REAL), None);
        let (_, ack) = get_cookie(&node, is_ipv4);
        let syn = ack.through(&node);
        node.run(&ack.frame());
        segment(
            syn.back(),
            "S",
            (ISN, Some(101)),
            1000,
            &all_options(1300, 7, (CLOCK, 5001)),
        )
        .through(&node);
        let steps = trace.steps(&node);
        let start = [Step::CookieSent, Step::CookieAccepted];
        assert!(
            steps.starts_with(&start) && matches!(steps[2], Step::Selected { .. }),
            "{steps:?}"
        );
        // The node may repeat the SYN in between.
        for step in [Step::Dropped("handshake_pending".to_owned()), Step::Established] {
            assert!(steps.contains(&step), "{steps:?}");
        }
    }
}

#[test]
fn a_connection_by_cookie_keeps_its_options() {
    for (is_ipv4, mss) in [(true, 1460), (false, 1440)] {
        let node = flooded(is_ipv4);
        let (answer, ack) = get_cookie(&node, is_ipv4);
        let (next, options) = (
            answer.sequence.wrapping_add(1),
            all_options(mss, 7, (answer.timestamp(), 5000)),
        );
        assert_eq!(
            answer,
            segment(ack.back(), "S", (answer.sequence, Some(101)), 0, &options)
        );
        assert_eq!(node.state(ack.path.0), None);

        let syn = ack.through(&node);
        assert_eq!(
            syn,
            segment(syn.path, "S", (100, None), 14_600, &all_options(1300, 9, (5001, 0)))
        );
        assert_eq!(node.run(&ack.frame()).action, DROP);
        let accepted = segment(
            syn.back(),
            "S",
            (ISN, Some(101)),
            64_000,
            &all_options(1460, 8, (CLOCK, 5001)),
        );
        // The second time, the endpoint has missed the ACK.
        let [clock, _] = [(); 2].map(|()| {
            let update = accepted.through(&node);
            let options = [Timestamp(update.timestamp(), 5001)];
            assert_eq!(
                update,
                segment(ack.back(), "", (next, Some(101)), 64_000 >> 7, &options)
            );
            let expected = segment(
                syn.path,
                "",
                (101, Some(ISN + 1)),
                14_600 >> 9,
                &[Timestamp(5001, CLOCK)],
            );
            assert_eq!(
                sent_to(&node, |sent| sent.path == syn.path && sent.ack.is_some()),
                expected
            );
            update.timestamp()
        });
        assert!((1..=1 << 24).contains(&clock.wrapping_sub(answer.timestamp())));
        assert_eq!(node.state(ack.path.0), Some(SessionState::Established));
        assert_translates(&node, &ack, &syn, clock);
    }
}

/// `clock` is what the client sees for the endpoint's first timestamp.
fn assert_translates(node: &Node, ack: &Segment, syn: &Segment, clock: u32) {
    let next = ack.ack.expect("an ACK");
    let reply = |path, sequence: u32, window, clock: u32| {
        let options = [Timestamp(clock.wrapping_add(9), 5001)];
        segment(path, "", (sequence.wrapping_add(40), Some(101)), window, &options)
    };
    assert_eq!(
        reply(syn.back(), ISN + 1, 300, CLOCK).through(node),
        reply(ack.back(), next, 600, clock)
    );
    assert_eq!(reply(syn.back(), ISN + 1, 40_000, CLOCK).through(node).window, u16::MAX);
    // The leading NOP puts the numbers at odd offsets.
    let sack = |path, next: u32, clock| {
        let block = |start: u32| (next.wrapping_add(start), next.wrapping_add(start + 5));
        let blocks = SelectiveAcknowledgement(block(10), [Some(block(20)), Some(block(30)), None]);
        segment(
            path,
            "",
            (101, Some(next)),
            126,
            &[Noop, Timestamp(5002, clock), blocks],
        )
    };
    let expected = Segment::of(&sack(syn.path, ISN + 1, CLOCK).frame());
    assert_eq!(Some(sack(ack.path, next, clock).through(node)), expected);
}

#[test]
fn either_side_may_lack_options() {
    let node = flooded(true);
    let path = (client(true, REAL + 1), vip(true));
    let answer = segment(path, "S", (100, None), 8192, &[]).through(&node);
    assert_eq!(answer.options, [MaximumSegmentSize(1460)]);
    let syn = segment(path, "", (101, Some(answer.sequence.wrapping_add(1))), 8192, &[]).through(&node);
    assert_eq!(syn.options, [MaximumSegmentSize(536)]);
    let update = segment(syn.back(), "S", (ISN, Some(101)), 5000, &[]).through(&node);
    assert_eq!((update.window, update.options), (5000, vec![]));

    let (_, ack) = get_cookie(&node, true);
    let syn = ack.through(&node);
    let update = segment(syn.back(), "S", (ISN, Some(101)), 6400, &[]).through(&node);
    assert_eq!(update.window, 6400 >> 7);
    assert_eq!(ack.through(&node).window, 126 << 9);
}

#[test]
fn a_padded_syn_gets_a_valid_cookie() {
    let node = flooded(true);
    let syn = segment((client(true, REAL), vip(true)), "S", (100, None), 8192, &[]);
    let answer = node.forward(&[syn.frame(), vec![0xaa; 6]].concat());
    assert_eq!(answer[58..], [0, 0]);
    assert_eq!(Segment::of(&answer), Some(syn.through(&node)));
}

#[test]
fn only_the_client_that_got_the_cookie_opens_a_flow() {
    let node = flooded(true);
    assert_eq!(node.run(&syn(client(true, DENIED), vip(true))).action, DROP);
    let (_, ack) = get_cookie(&node, true);
    let changed = |change: &dyn Fn(&mut Segment)| {
        let mut changed = ack.clone();
        change(&mut changed);
        node.run(&changed.frame()).action
    };
    for bit in 0..32 {
        assert_eq!(
            changed(&|ack| ack.ack = ack.ack.map(|number| number ^ (1 << bit))),
            DROP
        );
    }
    assert_eq!(changed(&|ack| ack.sequence += 1), DROP);
    assert_eq!(changed(&|ack| ack.path.0.set_port(9)), DROP);
    assert_eq!(changed(&|ack| ack.path.0.set_ip(client(true, 1).ip())), DROP);
    assert_eq!(changed(&|ack| ack.options.clear()), DROP);
    assert_eq!(node.state(ack.path.0), None);
    // A zero window probe stands in for a lost ACK.
    let probe = Segment { sequence: 100, ..ack };
    assert_eq!(probe.through(&node).sequence, 100);
}

#[test]
fn another_node_accepts_the_cookie_of_a_flooded_listener() {
    let (node, other) = (flooded(true), start(true, 1));
    let (_, ack) = get_cookie(&node, true);
    assert_eq!(other.run(&ack.frame()).action, DROP);
    let flooded = node.forwarder.findings().into_keys();
    (other.forwarder).set_flooded(flooded.map(|subject| subject.listener).collect());
    until("a SYN", || (other.run(&ack.frame()).action == REDIRECT).then_some(()));
}

#[test]
fn the_node_retransmits_and_redispatches_for_the_client_and_resets_it_in_the_end() {
    let node = flooded(true);
    // The SYN is repeated into the interface of the client's packets, which in a test run is loopback.
    let mut program = node.program();
    program.attach(c"lo", TcAttachType::Ingress).expect("a tc hook");
    let (answer, ack) = get_cookie(&node, true);
    let first = ack.through(&node);
    // The wire also has the node's probes, and the SYN before its translation.
    let is_repeated = |sent: &Segment| sent.flags == "S" && sent.sequence == 100 && sent.path.1 != vip(true);
    let mut syn = sent_to(&node, is_repeated);
    assert_ne!(syn.path.1, first.path.1);
    assert_eq!(syn.options, first.options);
    loop {
        let refusal = segment(syn.back(), "R", (0, Some(101)), 0, &[]);
        assert_eq!(node.run(&refusal.frame()).action, DROP);
        let is_next = |sent: &Segment| is_repeated(sent) && sent.path != syn.path;
        syn = sent_to(&node, |sent| is_next(sent) || sent.path == ack.back());
        if syn.flags == "R" {
            break;
        }
    }
    assert_eq!(syn.sequence, answer.sequence.wrapping_add(1));
    node.wait_for(Event::Closed(Reason::ConnectFailed));
}

#[test]
fn offsets_reach_the_peer_by_record_and_by_stream() {
    for by_record in [true, false] {
        let (node, peer) = (flooded(true), start(true, 2));
        until("the end of the flood's flows", || {
            node.sessions().is_empty().then_some(())
        });
        peer.pull_from(&node);
        node.pull_from(&peer);
        let deliver_record = || {
            peer.run(&node.sent_record());
        };
        let (_, ack) = get_cookie(&node, true);
        let syn = ack.through(&node);
        if !by_record {
            // Without the flow the peer would pass the segment on.
            until("the flow without offsets", || {
                peer.pull_from(&node);
                (peer.run(&ack.frame()).action == DROP).then_some(())
            });
        }
        segment(
            syn.back(),
            "S",
            (ISN, Some(101)),
            64_000,
            &all_options(1460, 8, (CLOCK, 5001)),
        )
        .through(&node);
        until("the offsets", || {
            if by_record {
                deliver_record();
            } else {
                peer.pull_from(&node);
            }
            (ends(&peer.run(&ack.frame()).frame) == Some(syn.path)).then_some(())
        });
        let reply = segment(syn.back(), "", (ISN + 1, Some(101)), 300, &[Timestamp(CLOCK, 5001)]);
        for sent in [&ack, &reply] {
            assert_eq!(sent.through(&peer), sent.through(&node));
        }
    }
}

#[test]
fn an_icmp_error_quotes_the_sequence_number_of_the_endpoint() {
    let node = flooded(false);
    let (_, ack) = get_cookie(&node, false);
    let syn = ack.through(&node);
    let update = segment(syn.back(), "S", (ISN, Some(101)), 64_000, &[]).through(&node);
    let mut error = Vec::new();
    let unreachable = etherparse::Icmpv6Type::DestinationUnreachable(etherparse::icmpv6::DestUnreachableCode::NoRoute);
    let builder = ip(host(false, 254), vip(false).ip(), IN).icmpv6(unreachable);
    builder
        .write_to_vec(&mut error, &update.frame()[14..])
        .expect("a frame");
    let error = node.forward(&error);
    let Some(TransportSlice::Icmpv6(icmp)) = SlicedPacket::from_ethernet(&error).expect("a frame").transport else {
        panic!("not ICMPv6")
    };
    let addresses: [[u8; 16]; 2] = bytemuck::pod_read_unaligned(&error[22..54]);
    assert!(icmp.is_checksum_valid(addresses[0], addresses[1]));
    assert_eq!(icmp.payload()[44..48], (ISN + 1).to_be_bytes());
}

#[test]
fn a_cookie_flow_resets_time_wait_and_not_its_client() {
    let node = flooded(true);
    let (answer, ack) = get_cookie(&node, true);
    let syn = ack.through(&node);
    let repeated = segment(syn.back(), "", (4444, Some(9999)), 500, &[]).through(&node);
    assert_eq!((repeated.path, repeated.flags, repeated.sequence), (syn.path, "S", 100));
    node.sent(|frame| Segment::of(frame) == Some(segment(syn.path, "R", (9999, None), 0, &[])));
    let update = segment(syn.back(), "S", (ISN, Some(101)), 64_000, &[]).through(&node);
    assert_eq!((update.path, update.flags), (answer.path, ""));
}
