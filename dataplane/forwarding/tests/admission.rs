//! ACLs, limits, and what happens when the table or the source ports run out.

use std::sync::Arc;
use std::time::Duration;

use aya::programs::{TestRun as _, TestRunOptions};
use guideway_forwarding::{Event, Reason};
use guideway_plan::Plan;
use guideway_plan::diagnosis::Cause;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{AcceptLimit, BackendSettings, ClientSettings, GuardSettings, Rate, SourceFilter};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp, udp};
use crate::bed::{DROP, Node, REDIRECT, SEED, client, listener, mode, plan, pool, socket, until, vip};
use crate::floods::{exchange_datagrams, send_one_way};
use crate::packets::connect;

fn guarded(is_ipv4: bool, guard: GuardSettings) -> Node {
    let settings = ClientSettings {
        guard,
        ..ClientSettings::default()
    };
    Node::serving(
        socket(is_ipv4, Protocol::Tcp),
        pool(is_ipv4, &[1], mode(ForwardingMode::Nat)),
        settings,
    )
}

fn admitted(node: &Node, clients: std::ops::Range<u32>) -> usize {
    clients
        .filter(|number| node.run(&syn(client(true, *number), vip(true))).action == REDIRECT)
        .count()
}

pub(crate) fn wait_for_finding(node: &Node, cause: Cause) {
    until(cause.reason(), || {
        node.forwarder
            .findings()
            .values()
            .flatten()
            .find(|finding| finding.cause == cause)
            .map(drop)
    });
}

#[test]
fn the_acl_agrees_with_the_model() {
    for (is_ipv4, bits) in [(true, 32), (false, 128)] {
        // More boundaries than one chunk of a table holds.
        let networks = (0..200).map(|number| {
            (
                format!("{}/{bits}", client(is_ipv4, number * 3).ip())
                    .parse()
                    .expect("a network"),
                true,
            )
        });
        let filter = Arc::new(SourceFilter::new(false, networks));
        let node = guarded(
            is_ipv4,
            GuardSettings {
                sources: Some(Arc::clone(&filter)),
                ..GuardSettings::default()
            },
        );
        for client in (0..700).map(|number| client(is_ipv4, number)) {
            assert_eq!(
                node.run(&syn(client, vip(is_ipv4))).action == REDIRECT,
                filter.admits(client.ip()),
                "{client}"
            );
        }
        node.wait_for(Event::Refused(Reason::AclDenied));
    }
}

#[test]
fn a_connection_limit_frees_its_place_with_the_last_packet() {
    let node = guarded(
        true,
        GuardSettings {
            connections: Some(2),
            ..GuardSettings::default()
        },
    );
    (0..2).for_each(|number| _ = connect(&node, client(true, number), vip(true)));
    assert_eq!(admitted(&node, 2..9), 0);
    node.forward(&tcp((client(true, 0), vip(true), IN), "R", (101, None), &[]));
    assert_eq!(admitted(&node, 2..9), 1);
    node.wait_for(Event::Refused(Reason::ConnectionLimit));
}

#[test]
fn a_syn_beyond_an_accept_limit_passes_when_it_is_repeated() {
    let limit = |name: &str, connections| AcceptLimit {
        name: name.to_owned(),
        connections: Some(connections),
        connections_per_second: None,
    };
    let settings = ClientSettings {
        accept_limits: vec![limit("all", 9), limit("db", 2)],
        ..ClientSettings::default()
    };
    let node = Node::serving(
        socket(true, Protocol::Tcp),
        pool(true, &[1], mode(ForwardingMode::Nat)),
        settings,
    );
    (0..2).for_each(|number| _ = connect(&node, client(true, number), vip(true)));
    assert_eq!(admitted(&node, 2..3), 0);
    node.forward(&tcp((client(true, 0), vip(true), IN), "R", (101, None), &[]));
    assert_eq!(admitted(&node, 2..3), 1);
}

#[test]
fn rate_limits_and_endpoint_limits_apply() {
    let rate = Some(Rate {
        amount: 1,
        period: Duration::from_secs(3600),
        burst: 3,
    });
    assert_eq!(
        admitted(
            &guarded(
                true,
                GuardSettings {
                    rate,
                    ..GuardSettings::default()
                }
            ),
            0..9
        ),
        3
    );
    let settings = BackendSettings {
        max_connections: Some(2),
        ..mode(ForwardingMode::Nat)
    };
    let node = Node::serving(
        socket(true, Protocol::Tcp),
        pool(true, &[1, 100], settings),
        ClientSettings::default(),
    );
    (0..4).for_each(|number| _ = connect(&node, client(true, number), vip(true)));
    assert_eq!(admitted(&node, 4..9), 0);
    node.wait_for(Event::Refused(Reason::EndpointLimit));
}

#[test]
fn a_flood_that_fills_the_table_evicts_no_connection() {
    let node = guarded(true, GuardSettings::default());
    (0..3500).for_each(|number| _ = connect(&node, client(true, number), vip(true)));
    assert!(admitted(&node, 10_000..20_000) < 10_000);
    wait_for_finding(&node, Cause::FlowTableFull);
    (0..3500)
        .for_each(|number| _ = node.forward(&tcp((client(true, number), vip(true), IN), "", (101, Some(501)), b"x")));
    // The flood's flows expire, and make room again.
    let mut next = 20_000..;
    until("room", || {
        next.next().filter(|number| admitted(&node, *number..number + 1) == 1)
    });
}

#[test]
fn answered_flow_gives_its_port_to_a_new_one() {
    let node = Node::start(1, 131_072);
    let pool = pool(true, &[1], mode(ForwardingMode::Nat));
    node.apply(&plan(socket(true, Protocol::Udp), pool, ClientSettings::default()));
    for number in 0..70_000 {
        until("a port", || {
            (exchange_datagrams(&node, client(true, number), vip(true)) == REDIRECT).then_some(())
        });
    }
    until("the newest flow is listed", || node.session(client(true, 69_999)));
    assert!(node.sessions().len() <= 65_536 - 1024);
}

#[test]
fn exhausted_ports_are_named() {
    let node = Node::start(1, 131_072);
    node.apply(&plan(
        socket(true, Protocol::Udp),
        pool(true, &[1], mode(ForwardingMode::Nat)),
        ClientSettings::default(),
    ));
    let send = |number| send_one_way(&node, client(true, number), vip(true));
    until("the last port", || {
        (0..70_000)
            .find(|number| send(*number) == DROP)
            .filter(|number| *number == 65_536 - 1024)
    });
    wait_for_finding(&node, Cause::NatPortsExhausted);
    assert_eq!(send(0), REDIRECT);
}

#[test]
fn a_denied_flood_leaves_other_listeners_their_resets() {
    let listeners = [(Protocol::Tcp, "tcp"), (Protocol::Udp, "udp")].map(|(protocol, name)| {
        let mut settings = ClientSettings::default();
        settings.guard.sources = Some(Arc::new(SourceFilter::new(false, std::iter::empty())));
        let pool = pool(true, &[1], mode(ForwardingMode::Nat));
        listener(("default", name), socket(true, protocol), pool, settings)
    });
    let node = Node::start(1, 4096);
    node.apply(&Plan::new(1, SEED, listeners.into()));
    let (program, datagram) = (node.program(), udp((client(true, 0), vip(true), IN), b"x"));
    for number in 1..=10 {
        let flood = TestRunOptions {
            data_in: Some(&datagram),
            repeat: 20_000,
            ..TestRunOptions::default()
        };
        program.test_run(flood).expect("the program runs");
        assert_eq!(node.run(&syn(client(true, number), vip(true))).action, DROP);
        node.sent(|frame| ends(frame) == Some((vip(true), client(true, number))));
    }
}
