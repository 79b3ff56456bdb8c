//! A flooded listener leaves room for the others, and tells its peers almost nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use guideway_forwarding::{Event, Reason};
use guideway_plan::Plan;
use guideway_plan::diagnosis::Cause;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::plan::{ClientSettings, GuardSettings, SourceFilter};
use guideway_plan::values::ForwardingMode;

use crate::admission::wait_for_finding;
use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{DROP, Node, PORT, REDIRECT, SEED, client, listener, mode, plan, pool, socket, until, vip};
use crate::packets::connect;

/// The client that [`with_acl`] denies.
pub(crate) const DENIED: u32 = 999_999;

pub(crate) fn with_acl(is_ipv4: bool) -> ClientSettings {
    let network = format!("{}/{}", client(is_ipv4, DENIED).ip(), if is_ipv4 { 32 } else { 128 });
    let filter = SourceFilter::new(true, std::iter::once((network.parse().expect("a network"), false)));
    ClientSettings {
        guard: GuardSettings {
            sources: Some(Arc::new(filter)),
            ..GuardSettings::default()
        },
        ..ClientSettings::default()
    }
}

/// Sends a datagram and, if it is forwarded, the endpoint's answer. Returns the action for the first.
pub(crate) fn exchange_datagrams(node: &Node, client: SocketAddr, vip: SocketAddr) -> i32 {
    let run = node.run(&udp((client, vip, IN), b"x"));
    if run.action == REDIRECT {
        let (source, endpoint) = ends(&run.frame).expect("UDP");
        node.forward(&udp((endpoint, source, IN), b"y"));
    }
    run.action
}

/// Opens a flow that is assured and has no answer, so that it never gives way to another. Returns the first action.
pub(crate) fn send_one_way(node: &Node, client: SocketAddr, vip: SocketAddr) -> i32 {
    [(); 3].map(|()| node.run(&udp((client, vip, IN), b"x")).action)[0]
}

/// A node with a NAT listener in each of these namespaces, on consecutive ports and with the same endpoint.
fn shared_node(max_flows: u32, protocol: Protocol, namespaces: &[&str]) -> (Node, Vec<SocketAddr>) {
    let listeners = namespaces.iter().zip(PORT..).map(|(namespace, port)| {
        let socket = SocketKey {
            port,
            ..socket(true, protocol)
        };
        let pool = pool(true, &[1], mode(ForwardingMode::Nat));
        listener((namespace, &port.to_string()), socket, pool, ClientSettings::default())
    });
    let node = Node::start(1, max_flows);
    node.apply(&Plan::new(1, SEED, listeners.collect()));
    let ports = (PORT..).take(namespaces.len());
    (node, ports.map(|port| SocketAddr::new(vip(true).ip(), port)).collect())
}

/// Calls `send` with new clients until it returns false. Returns how often it returned true.
fn until_refused(first: u32, send: impl Fn(SocketAddr) -> bool) -> usize {
    let admitted = (first..first + 100_000).position(|number| !send(client(true, number)));
    admitted.expect("the listener has a limit")
}

#[test]
fn unanswered_flows_leave_half_open_slots_for_another_listener() {
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let (node, vips) = shared_node(4096, protocol, &["a", "b"]);
        let opens = |client, vip| {
            let frame = match protocol {
                Protocol::Tcp => syn(client, vip),
                Protocol::Udp => udp((client, vip, IN), b"x"),
            };
            node.run(&frame).action == REDIRECT
        };
        // More than its half of the budget of 1024.
        assert!(until_refused(0, |client| opens(client, vips[0])) > 512);
        wait_for_finding(&node, Cause::Flooded);
        until_refused(100_000, |client| opens(client, vips[0]));
        assert!((0..100).all(|number| opens(client(true, number), vips[1])));
    }
}

#[test]
fn a_namespace_with_many_listeners_leaves_slots_for_another() {
    let (node, vips) = shared_node(4096, Protocol::Udp, &["a", "a", "a", "a", "b"]);
    let fill = |vip| until_refused(0, |client| exchange_datagrams(&node, client, vip) == REDIRECT);
    let borrowed: usize = vips[..4].iter().copied().map(fill).sum();
    assert!((2049..=3584).contains(&borrowed), "{borrowed}");
    for number in 0..400 {
        assert_eq!(exchange_datagrams(&node, client(true, number), vips[4]), REDIRECT);
    }
}

#[test]
fn a_listener_leaves_nat_ports_for_another_with_the_same_endpoint() {
    let (node, vips) = shared_node(131_072, Protocol::Udp, &["a", "b"]);
    let opens = |number, vip| send_one_way(&node, client(true, number), vip) == REDIRECT;
    let taken = (0..66_000).filter(|number| opens(*number, vips[0])).count();
    assert!((50_000..=64_512 / 8 * 7).contains(&taken), "{taken}");
    wait_for_finding(&node, Cause::NatPortsExhausted);
    assert!((0..1000).all(|number| opens(number, vips[1])));
}

#[test]
fn a_udp_flow_that_begins_under_pressure_is_replicated_once_its_client_goes_on() {
    let pool = pool(true, &[1], mode(ForwardingMode::Nat));
    let plan = plan(socket(true, Protocol::Udp), pool, ClientSettings::default());
    let [first, second] = [1, 2].map(|number| Node::start(number, 4096));
    [&first, &second].into_iter().for_each(|node| node.apply(&plan));
    second.pull_from(&first);
    let datagram = |number| udp((client(true, number), vip(true), IN), b"x");
    until_refused(0, |client| {
        first.run(&udp((client, vip(true), IN), b"x")).action == REDIRECT
    });
    wait_for_finding(&first, Cause::Flooded);
    let mut numbers = 100_000..;
    let (number, (source, endpoint)) = until("room", || {
        let number = numbers.next()?;
        let run = first.run(&datagram(number));
        ends(&run.frame)
            .filter(|_| run.action == REDIRECT)
            .map(|path| (number, path))
    });
    let answer = udp((endpoint, source, IN), b"y");
    first.forward(&answer);
    let is_replicated = || {
        second.pull_from(&first);
        second.run(&answer).action == REDIRECT
    };
    // Once the flood's flows are gone, several sweeps have seen this one.
    until("the end of the flood's flows", || {
        (first.forwarder.session_count() == 1).then_some(())
    });
    assert!(!is_replicated());
    first.forward(&datagram(number));
    until("the replica", || is_replicated().then_some(()));
}

#[test]
fn direct_return_forwards_without_state_and_frees_blind_handshakes() {
    let pool = pool(true, &[1, 1], mode(ForwardingMode::DirectReturn));
    let plan = plan(socket(true, Protocol::Tcp), pool, with_acl(true));
    let [node, peer] = [1, 2].map(|number| Node::start(number, 4096));
    [&node, &peer].into_iter().for_each(|node| node.apply(&plan));
    let segment = |number, payload| tcp((client(true, number), vip(true), IN), "", (101, Some(501)), payload);
    let handshake = |number| {
        node.forward(&syn(client(true, number), vip(true)));
        node.forward(&segment(number, b""));
    };
    assert_eq!(node.run(&segment(7777, b"request")).action, DROP);
    handshake(0);
    node.forward(&segment(0, b"request"));
    let mut numbers = 1..;
    numbers.by_ref().take(5000).for_each(handshake);
    wait_for_finding(&node, Cause::Flooded);
    until("only the real session is left", || {
        numbers.by_ref().take(10).for_each(handshake);
        (node.sessions().len() == 1).then_some(())
    });
    node.wait_for(Event::Closed(Reason::Overload));
    assert!(node.session(client(true, 0)).is_some());
    assert_eq!(node.run(&syn(client(true, DENIED), vip(true))).action, DROP);
    assert_eq!(node.run(&segment(DENIED, b"request")).action, DROP);

    let late = segment(4999, b"request");
    assert_eq!(node.forward(&late), late);
    assert_eq!(peer.run(&late).action, DROP);
    let findings = node.forwarder.findings();
    let flood = findings
        .values()
        .flatten()
        .find(|finding| finding.cause == Cause::Flooded);
    let detail = flood.and_then(|finding| finding.detail.clone());
    assert!(detail.is_some_and(|detail| detail.contains("top source prefixes: 10.0.")));
    (peer.forwarder).set_flooded(findings.into_keys().map(|subject| subject.listener).collect());
    until("the peer forwards", || {
        (peer.run(&late).action == REDIRECT).then_some(())
    });
}

#[test]
fn completed_handshakes_cause_no_pressure() {
    let (node, vips) = shared_node(4096, Protocol::Tcp, &["a", "b"]);
    node.forwarder.set_cookie_secret([7; 16]);
    for number in 0..3000 {
        let (_, endpoint) = connect(&node, client(true, number), vips[0]);
        assert_eq!(endpoint.port(), 8080);
    }
}

#[test]
fn syn_flood_that_stays_within_the_budget_gets_cookies() {
    let (node, vips) = shared_node(4096, Protocol::Tcp, &["a"]);
    node.forwarder.set_cookie_secret([7; 16]);
    let gets_cookie = |number| {
        let run = node.run(&syn(client(true, number), vips[0]));
        ends(&run.frame).is_some_and(|(source, _)| source == vips[0])
    };
    assert!(!(0..770).any(gets_cookie));
    // Fewer SYNs in all than the budget of 1 024, at most 25 a second.
    let start = Instant::now();
    until("a SYN gets a cookie", || {
        let step = u32::try_from(start.elapsed().as_millis() / 40).unwrap_or(u32::MAX);
        gets_cookie(770 + step.min(240)).then_some(())
    });
}

#[test]
fn udp_flood_that_stays_within_the_budget_causes_pressure() {
    let (node, vips) = shared_node(4096, Protocol::Udp, &["a"]);
    let opens = |number| node.run(&udp((client(true, number), vips[0], IN), b"x")).action == REDIRECT;
    assert!((0..770).all(opens));
    // Fewer flows in all than the budget of 1 024, at most 25 a second.
    let (start, mut sent) = (Instant::now(), 0_u32);
    until("the listener is under pressure", || {
        if sent < 240 && u128::from(sent) <= start.elapsed().as_millis() / 40 {
            assert!(opens(770 + sent));
            sent += 1;
        }
        let findings = node.forwarder.findings();
        let mut causes = findings.values().flatten().map(|finding| finding.cause);
        causes.any(|cause| cause == Cause::Flooded).then_some(())
    });
}
