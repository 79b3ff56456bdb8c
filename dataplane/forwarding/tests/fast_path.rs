//! The fast path does what the general path does. A trace turns it off, so two copies of a flow table are compared with and without one.

use std::net::SocketAddr;
use std::process::Command;

use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{DROP, Node, PASS, REDIRECT, client, cluster, host, mode, plan, pool, socket, until, vip};
use crate::model::Random;
use crate::packets::{connect, serving};
use crate::traces::Trace;

const FLOWS: u32 = 60;
const PACKETS: u32 = 40;

/// A node with the flows of `old`.
fn successor(old: &Node, is_ipv4: bool, protocol: Protocol, forwarding: ForwardingMode) -> Node {
    let (state, table) = old.forwarder.export().expect("descriptors");
    let new = Node::start(1, 4096);
    new.forwarder.take_over(&state, table).expect("the same version");
    let pool = pool(is_ipv4, &[1], mode(forwarding));
    new.apply(&plan(socket(is_ipv4, protocol), pool, ClientSettings::default()));
    new.forwarder.activate();
    new
}

/// Changes a byte that neither identifies the flow nor opens or ends it.
fn mutate(frame: &mut [u8], is_ipv4: bool, protocol: Protocol, random: &mut Random) {
    let (ip, l4): (&[usize], usize) = match is_ipv4 {
        true => (&[15, 16, 17, 18, 19, 20, 22, 24], 34),
        false => (&[14, 18, 19, 21], 54),
    };
    let transport: &[usize] = match protocol {
        Protocol::Tcp => &[4, 6, 7, 8, 11, 12, 16],
        Protocol::Udp => &[4, 5, 6, 7],
    };
    let offsets: Vec<usize> = (ip.iter().copied())
        .chain(transport.iter().map(|offset| l4 + offset))
        .collect();
    let values = [0, 1, 0x20, 0x40, random.below(256)];
    frame[offsets[random.below(256) as usize % offsets.len()]] = values[random.below(5) as usize].to_le_bytes()[0];
}

fn compare(is_ipv4: bool, protocol: Protocol, forwarding: ForwardingMode) {
    let (old, vip) = (serving(is_ipv4, protocol, forwarding), vip(is_ipv4));
    let open = |client| match (protocol, forwarding) {
        (Protocol::Tcp, ForwardingMode::Nat) => connect(&old, client, vip),
        (Protocol::Tcp, _) => ends(&old.forward(&syn(client, vip))).expect("TCP"),
        (Protocol::Udp, _) => ends(&old.forward(&udp((client, vip, IN), b"first"))).expect("UDP"),
    };
    let paths: Vec<(SocketAddr, SocketAddr)> = (0..FLOWS).map(|number| open(client(is_ipv4, number))).collect();
    let [fast, general] = [(); 2].map(|()| successor(&old, is_ipv4, protocol, forwarding));
    let (mut trace, mut forwarded) = (Trace::start(&general, client(is_ipv4, FLOWS), None), 0);
    for (number, (source, endpoint)) in (0..).zip(paths) {
        let (client, mut random, mut next) = (client(is_ipv4, number), Random(number.into(), 0), [101, 501]);
        trace.steps(&general);
        for _ in 0..PACKETS {
            let sender = usize::from(forwarding == ForwardingMode::Nat && random.below(2) == 1);
            let (path, length) = (
                [(client, vip, IN), (endpoint, source, IN)][sender],
                30 * random.below(4),
            );
            let payload = vec![7; if random.below(20) == 0 { 1500 } else { length as usize }];
            let mut frame = match protocol {
                Protocol::Tcp => tcp(path, "", (next[sender], Some(next[1 - sender])), &payload),
                Protocol::Udp => udp(path, &payload),
            };
            match random.below(4) {
                0 => mutate(&mut frame, is_ipv4, protocol, &mut random),
                _ => next[sender] += u32::try_from(payload.len()).expect("short"),
            }
            let [one, other] = [&fast, &general].map(|node| node.run(&frame));
            assert_eq!((one.action, one.frame), (other.action, other.frame), "{frame:02x?}");
            forwarded += u32::from(one.action == REDIRECT);
        }
        let [one, other] = [&fast, &general].map(|node| until("the session", || node.session(client)));
        assert_eq!(
            (one.state, one.bytes, one.is_answered),
            (other.state, other.bytes, other.is_answered),
            "{client}"
        );
    }
    assert!(forwarded > FLOWS * PACKETS / 2, "{forwarded}");
}

#[test]
fn both_paths_forward_and_count_alike() {
    for is_ipv4 in [true, false] {
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            compare(is_ipv4, protocol, ForwardingMode::Nat);
            compare(is_ipv4, protocol, ForwardingMode::DirectReturn);
        }
    }
}

#[test]
fn a_cached_next_hop_ends_with_its_route() {
    let node = serving(true, Protocol::Tcp, ForwardingMode::Nat);
    connect(&node, client(true, 1), vip(true));
    let segment = tcp((client(true, 1), vip(true), IN), "", (101, Some(501)), b"data");
    for _miss_and_hit in 0..2 {
        node.forward(&segment);
    }
    let route = Command::new("ip")
        .args(["route", "add", "unreachable", "198.18.0.11"])
        .status();
    assert!(route.expect("ip runs").success());
    until("no route", || (node.run(&segment).action == DROP).then_some(()));
}

#[test]
fn a_new_address_is_no_longer_other_traffic() {
    let (node, address) = (serving(true, Protocol::Tcp, ForwardingMode::Nat), host(true, 203));
    let stray = tcp(
        (client(true, 1), SocketAddr::new(address, 2000), IN),
        "",
        (1, Some(1)),
        &[],
    );
    assert_eq!(node.run(&stray).action, PASS);
    let mut cluster = cluster(1);
    cluster
        .addresses
        .insert(address, cluster.addresses[&host(true, 201)].clone());
    node.forwarder.set_cluster(cluster);
    assert_eq!(node.run(&stray).action, DROP);
}
