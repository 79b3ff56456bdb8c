//! Records and the stream between two nodes. Node 2 holds no address, so it only has what node 1 tells it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use aya::maps::{HashMap, Map, MapData};
use aya::programs::{SchedClassifier, TcAttachType};
use etherparse::TcpHeaderSlice;
use guideway_forwarding::{Cluster, Event, Reason};
use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::session::SessionState;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, OUT, ends, syn, tcp, udp};
use crate::bed::{
    DROP, Node, REDIRECT, active_active, client, cluster, exchange, mode, plan, pool, socket, until, vip,
};
use crate::dirty_slots::first_slot_flags;
use crate::packets::connect;

/// Where the record is in its frame, which travels over IPv4.
const RECORD: std::ops::Range<usize> = 42..162;

pub(crate) fn pair(is_ipv4: bool, protocol: Protocol) -> [Node; 2] {
    let nodes = [1, 2].map(|number| {
        let node = Node::start(number, 16_384);
        node.apply(&plan(
            socket(is_ipv4, protocol),
            pool(is_ipv4, &[1, 1], mode(ForwardingMode::Nat)),
            ClientSettings::default(),
        ));
        node
    });
    nodes[1].pull_from(&nodes[0]);
    nodes
}

/// Sends a first packet through node 1. Returns its source and endpoint, and the record as node 2 would receive it.
fn open([first, second]: &[Node; 2], frame: &[u8]) -> ((SocketAddr, SocketAddr), Vec<u8>) {
    first.pull_from(second);
    let path = ends(&first.forward(frame)).expect("TCP or UDP");
    (path, first.sent_record())
}

/// An idle node delays its response to a request that is up to date. The first response has its record key, even if it has no flow.
#[test]
fn a_first_request_is_not_up_to_date() {
    let [first, second] = pair(true, Protocol::Tcp);
    let request = |from: &Node, to: &Node| from.forwarder.pull(to.id).expect("a request").request;
    let (initial, later) = (request(&first, &second), request(&second, &first));
    until("a request after a pull is up to date", || {
        assert!(!second.forwarder.is_up_to_date(&initial));
        first.forwarder.is_up_to_date(&later).then_some(())
    });
}

#[test]
fn a_record_lets_another_node_continue_from_either_side() {
    for is_ipv4 in [true, false] {
        let (nodes, client, vip) = (pair(is_ipv4, Protocol::Tcp), client(is_ipv4, 1), vip(is_ipv4));
        let ((source, endpoint), record) = open(&nodes, &syn(client, vip));
        let push = |path| tcp(path, "", (501, Some(101)), b"push");
        assert_eq!(nodes[1].run(&push((endpoint, source, IN))).action, DROP);
        nodes[1].run(&record);
        assert_eq!(
            nodes[1].forward(&push((endpoint, source, IN))),
            push((vip, client, OUT))
        );
        assert_eq!(
            ends(&nodes[1].forward(&tcp((client, vip, IN), "", (101, Some(505)), &[]))),
            Some((source, endpoint))
        );
        nodes[1].wait_for(Event::Resumed);
    }
}

#[test]
fn acknowledgements_through_another_node_answer_no_request() {
    let (nodes, client, vip) = (pair(true, Protocol::Tcp), client(true, 1), vip(true));
    let ((source, endpoint), record) = open(&nodes, &syn(client, vip));
    let (request, reply) = ((client, vip, IN), (endpoint, source, IN));
    nodes[1].run(&record);
    nodes[1].forward(&tcp(reply, "S", (500, Some(101)), &[]));
    nodes[0].forward(&tcp(request, "", (101, Some(501)), b"ping"));
    nodes[1].forward(&tcp(reply, "", (501, Some(105)), b"pong"));
    let exchange_reports = || {
        nodes[1].pull_from(&nodes[0]);
        nodes[0].pull_from(&nodes[1]);
        nodes[0].sessions().pop()
    };
    nodes[0].forward(&tcp(request, "", (105, Some(505)), &[]));
    until("the answer", || exchange_reports().filter(|row| row.is_answered));
    nodes[0].forward(&tcp(request, "", (105, Some(505)), b"ping"));
    for _ in 0..3 {
        let before = nodes[0].sessions()[0].packets[1];
        let row = until("a report of node 2", || {
            nodes[1].forward(&tcp(reply, "", (505, Some(109)), &[]));
            exchange_reports().filter(|row| row.packets[1] > before)
        });
        assert!(!row.is_answered);
    }
}

#[test]
fn a_forged_record_changes_nothing() {
    let (nodes, client, vip) = (pair(true, Protocol::Tcp), client(true, 1), vip(true));
    let ((source, endpoint), record) = open(&nodes, &syn(client, vip));
    let is_known = || {
        nodes[1]
            .run(&tcp((endpoint, source, IN), "", (501, Some(101)), &[]))
            .action
            == REDIRECT
    };
    for place in RECORD {
        let mut forged = record.clone();
        forged[place] ^= 1;
        nodes[1].run(&forged);
        assert!(!is_known(), "byte {place}");
    }
    nodes[1].run(&record);
    assert!(is_known());
}

#[test]
fn a_replayed_or_withheld_record_does_not_bring_a_flow_back() {
    let (nodes, client, vip) = (pair(true, Protocol::Udp), client(true, 1), vip(true));
    let ((source, endpoint), record) = open(&nodes, &udp((client, vip, IN), b"x"));
    let is_known = || nodes[1].run(&udp((endpoint, source, IN), b"y")).action == REDIRECT;
    nodes[1].run(&record);
    assert!(is_known());
    // Node 2 takes the flow over and closes it without hearing from node 1, so only the window can refuse the record.
    nodes[1].forward(&udp((client, vip, IN), b"x"));
    let id = until("the takeover", || nodes[1].sessions().pop()).id;
    assert!(nodes[1].forwarder.close_session(id, Reason::Killed));
    nodes[1].wait_for(Event::Closed(Reason::Killed));
    nodes[1].run(&record);
    assert!(!is_known());

    let nodes = pair(true, Protocol::Udp);
    let ((source, endpoint), withheld) = open(&nodes, &udp((client, vip, IN), b"x"));
    assert!(
        nodes[0]
            .forwarder
            .close_session(nodes[0].sessions()[0].id, Reason::Killed)
    );
    nodes[1].pull_from(&nodes[0]);
    nodes[1].run(&withheld);
    assert_eq!(nodes[1].run(&udp((endpoint, source, IN), b"y")).action, DROP);
}

#[test]
fn the_stream_repairs_lost_records_and_fills_a_new_node() {
    let [first, second] = pair(true, Protocol::Tcp);
    let paths: Vec<_> = (0..5000)
        .map(|number| connect(&first, client(true, number), vip(true)))
        .collect();
    let has_all = |node: &Node| {
        paths.iter().all(|(source, endpoint)| {
            node.run(&tcp((*endpoint, *source, IN), "", (501, Some(101)), &[]))
                .action
                == REDIRECT
        })
    };
    until("the repair", || {
        second.pull_from(&first);
        has_all(&second).then_some(())
    });
    let joined = Node::start(2, 16_384);
    joined.apply(&plan(
        socket(true, Protocol::Tcp),
        pool(true, &[1], mode(ForwardingMode::Nat)),
        ClientSettings::default(),
    ));
    assert_eq!(joined.forwarder.awaited_peers(), Some(vec![NodeId(1)]));
    let pull = joined.forwarder.pull(NodeId(1)).expect("a request");
    assert!(
        joined
            .forwarder
            .receive(&pull, first.forwarder.answer(&pull.request).as_deref())
    );
    assert!(!joined.forwarder.is_ready(), "it has one part of two");
    joined.pull_from(&first);
    assert!(joined.forwarder.is_ready() && has_all(&joined));
}

#[test]
fn the_next_process_has_the_flows_that_were_created_until_it_attached() {
    let [old, _] = pair(true, Protocol::Tcp);
    let early = connect(&old, client(true, 1), vip(true));
    connect(&old, client(true, 3), vip(true));
    let new = standing_by(&old, 1);
    let late = connect(&old, client(true, 2), vip(true));
    old.forward(&tcp((client(true, 3), vip(true), IN), "R", (101, None), &[]));
    old.wait_for(Event::Closed(Reason::ClientRst));
    new.enter();
    new.forwarder.activate();
    assert_eq!(new.state(client(true, 3)), None, "it ended after the first copy");
    for (number, path) in [(1, early), (2, late)] {
        assert_eq!(
            ends(&new.forward(&tcp((client(true, number), vip(true), IN), "", (101, Some(501)), b"x"))),
            Some(path)
        );
    }
}

/// The next process of a node, which has made its first copy of the flow table and stands by.
fn standing_by(old: &Node, number: u8) -> Node {
    let (state, table) = old.forwarder.export().expect("descriptors");
    let new = Node::start(number, 4096);
    new.forwarder.take_over(&state, table).expect("the same version");
    let pool = pool(true, &[1, 1], mode(ForwardingMode::Nat));
    new.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    new
}

/// Without the key it would take the peer's probes for forged, and reset the second chances that are meant for that peer.
#[test]
fn the_next_process_has_the_key_of_a_peer_before_its_first_pull() {
    let [peer, old] = pair(true, Protocol::Tcp);
    until("the peer is connected", || {
        old.forwarder.has_second_chance().then_some(())
    });
    let (state, table) = old.forwarder.export().expect("descriptors");
    let new = Node::start(2, 4096);
    new.forwarder.take_over(&state, table).expect("the same version");
    new.forwarder.import_keys(&old.forwarder.export_keys());
    let pool = pool(true, &[1, 1], mode(ForwardingMode::Nat));
    new.apply(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));

    let ids = new
        .program_named("receive_record")
        .info()
        .and_then(|info| info.map_ids())
        .expect("maps");
    let mut maps = ids.into_iter().flatten().flat_map(MapData::from_id);
    let senders = maps.find(|map| map.info().is_ok_and(|info| info.name() == b"senders"));
    let senders = HashMap::<_, u32, [u64; 3]>::try_from(Map::HashMap(senders.expect("the map"))).expect("its types");
    assert_eq!(Vec::from_iter(senders.keys().flatten().map(u64::from)), [peer.id.0]);
}

#[test]
fn a_slow_upgrade_does_not_bring_a_closed_session_back() {
    let [old, _] = pair(true, Protocol::Tcp);
    let clients = [1, 2].map(|number| client(true, number));
    for client in clients {
        connect(&old, client, vip(true));
    }
    let (flags, new) = (first_slot_flags(&old), standing_by(&old, 1));
    old.forward(&tcp((clients[0], vip(true), IN), "R", (101, None), &[]));
    until("the old process has forgotten it", || (flags() == 0).then_some(()));
    new.enter();
    new.forwarder.activate();
    new.wait_for(Event::Resumed);
    let states = clients.map(|client| new.state(client));
    assert_eq!(states, [None, Some(SessionState::Established)]);
}

#[test]
fn the_next_process_hears_of_a_close_since_the_last_pull() {
    let [peer, old] = pair(true, Protocol::Tcp);
    let clients = [1, 2].map(|number| client(true, number));
    for client in clients {
        connect(&peer, client, vip(true));
    }
    until("both sessions", || (peer.forwarder.session_count() == 2).then_some(()));
    old.pull_from(&peer);
    let new = standing_by(&old, 2);
    new.forwarder.activate();
    peer.forward(&tcp((clients[0], vip(true), IN), "R", (101, None), &[]));
    peer.wait_for(Event::Closed(Reason::ClientRst));
    new.pull_from(&peer);
    // A packet makes the node take over a flow that it holds for open.
    for client in clients {
        new.run(&tcp((client, vip(true), IN), "", (101, Some(501)), &[]));
    }
    until("the takeover", || new.session(clients[1]));
    assert_eq!(new.state(clients[0]), None);
}

/// Node 2 gets the record of a connection that ends on node 1, and nothing else.
#[test]
fn a_stale_handshake_from_a_peer_fails_no_endpoint() {
    for is_upgrade in [true, false] {
        let (nodes, client, vip) = (pair(true, Protocol::Tcp), client(true, 1), vip(true));
        let ((source, endpoint), record) = open(&nodes, &syn(client, vip));
        let [old, peer] = nodes;
        peer.run(&record);
        old.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
        old.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
        old.forward(&tcp((client, vip, IN), "R", (101, Some(501)), &[]));
        old.wait_for(Event::Closed(Reason::ClientRst));
        let new = Node::start(1, 4096);
        if is_upgrade {
            let (state, table) = old.forwarder.export().expect("descriptors");
            new.forwarder.take_over(&state, table).expect("the same version");
        }
        new.apply(&plan(
            socket(true, Protocol::Tcp),
            pool(true, &[1, 1], mode(ForwardingMode::Nat)),
            ClientSettings::default(),
        ));
        if is_upgrade {
            new.enter();
            new.forwarder.activate();
        }
        new.pull_from(&peer);
        let reply = tcp((endpoint, source, IN), "", (501, Some(101)), &[]);
        if is_upgrade {
            assert_eq!(new.run(&reply).action, DROP, "it has no mapping");
        } else {
            // It is never listed if loading the program has taken longer than a handshake may, as in an emulated guest.
            until("it is given up", || new.state(client).is_none().then_some(()));
            // The sweep has run by the time it reports another flow.
            connect(&new, crate::bed::client(true, 2), vip);
            new.wait_for(Event::Opened);
            assert!(!new.events().contains(&Event::Closed(Reason::ConnectFailed)));
            assert_eq!(new.run(&reply).action, REDIRECT, "it has the peer's mapping");
        }
    }
}

/// The first request of a restarted node waits for its connection to the peer.
#[test]
fn a_slow_request_for_the_snapshot_does_not_age_the_flows() {
    const DELAY: Duration = Duration::from_secs(2);
    let (client, vip, pool) = (client(true, 1), vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    let plan = plan(socket(true, Protocol::Tcp), pool, ClientSettings::default());
    let start = |number| {
        let node = Node::start(number, 4096);
        node.apply(&plan);
        node
    };
    let (old, peer, began) = (start(1), start(2), Instant::now());
    connect(&old, client, vip);
    old.wait_for(Event::Opened);
    peer.pull_from(&old);

    let new = start(1);
    let pull = new.forwarder.pull(NodeId(2)).expect("the program is loaded");
    #[expect(clippy::disallowed_methods, reason = "simulates a delay")]
    std::thread::park_timeout(DELAY);
    new.forwarder
        .receive(&pull, peer.forwarder.answer(&pull.request).as_deref());
    new.pull_from(&peer);
    let age = until("the session is listed", || new.session(client)).age;
    assert!(age < began.elapsed() + DELAY / 2, "{age:?}");
}

/// Node 2 never hears of the greeting, so the client ignores its first reset.
#[test]
fn a_close_with_an_old_sequence_number_still_resets_the_client() {
    let (client, vip, pool) = (client(true, 1), vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    let [first, second] = active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    connect(&first, client, vip);
    first.wait_for(Event::Opened);
    second.pull_from(&first);
    second.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
    let id = until("the takeover", || second.session(client)).id;
    assert!(second.forwarder.close_session(id, Reason::Killed));
    let segment = |frame: &[u8]| {
        let header = TcpHeaderSlice::from_slice(frame.get(34..)?).ok()?;
        (ends(frame) == Some((vip, client))).then(|| (header.rst(), header.sequence_number()))
    };
    second.sent(|frame| segment(frame) == Some((false, 500)));
    second.run(&tcp((client, vip, IN), "", (101, Some(509)), &[]));
    second.sent(|frame| segment(frame) == Some((true, 509)));
}

/// The replies pass node 2, which reports the SYN-ACK and is lost before it reports the FIN.
#[test]
fn a_fin_that_only_a_lost_node_has_seen_still_ends_the_session() {
    let (client, vip, pool) = (client(true, 1), vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    let nodes = active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    let ((source, endpoint), record) = open(&nodes, &syn(client, vip));
    let [first, second] = nodes;
    second.run(&record);
    second.forward(&tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
    first.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
    until("the handshake is verified", || {
        first.pull_from(&second);
        first.events().contains(&Event::Opened).then_some(())
    });
    first.forward(&tcp((client, vip, IN), "F", (101, Some(501)), &[]));
    second.forward(&tcp((endpoint, source, IN), "F", (501, Some(102)), &[]));
    first.forward(&tcp((client, vip, IN), "", (102, Some(502)), &[]));
    first.sent(|frame| ends(frame) == Some((vip, client)));
    // The client answers from TIME-WAIT. The endpoint's reset ends that, but has a number that the node cannot verify.
    first.forward(&tcp((client, vip, IN), "", (102, Some(502)), &[]));
    first.forward(&tcp((endpoint, source, IN), "R", (502, None), &[]));
    first.sent(|frame| ends(frame) == Some((vip, client)));
    first.forward(&tcp((client, vip, IN), "R", (102, None), &[]));
    until("the session ends", || first.state(client).is_none().then_some(()));
}

/// The replies pass node 2. Node 1 is killed before it reports the client's FIN, and is back before node 2 holds it for lost.
#[test]
fn a_quick_restart_does_not_keep_an_ended_session_listed() {
    let (client, vip) = (client(true, 1), vip(true));
    let pool = pool(true, &[1, 1], mode(ForwardingMode::Nat));
    let plan = plan(socket(true, Protocol::Tcp), pool, ClientSettings::default());
    for has_moved in [false, true] {
        let [old, peer] = pair(true, Protocol::Tcp);
        let (source, endpoint) = connect(&old, client, vip);
        old.wait_for(Event::Opened);
        peer.pull_from(&old);
        peer.forward(&tcp((endpoint, source, IN), "F", (501, Some(101)), &[]));
        old.forward(&tcp((client, vip, IN), "F", (101, Some(502)), &[]));
        peer.forward(&tcp((endpoint, source, IN), "", (502, Some(102)), &[]));
        drop(old);

        let new = Node::start(1, 4096);
        new.apply(&plan);
        new.pull_from(&peer);
        let carrier = if has_moved { &peer } else { &new };
        if has_moved {
            let hold = |node: &Node, number, held| {
                node.forwarder.set_cluster(Cluster {
                    held,
                    ..cluster(number)
                })
            };
            hold(&new, 1, BTreeSet::new());
            peer.pull_from(&new);
            hold(&peer, 2, cluster(1).held);
        }
        let probe = carrier.sent(|frame| ends(frame) == Some((vip, client)));
        let number = TcpHeaderSlice::from_slice(&probe[34..])
            .expect("TCP")
            .acknowledgment_number();
        carrier.forward(&tcp((client, vip, IN), "R", (number, None), &[]));
        until("the session ends", || carrier.state(client).is_none().then_some(()));
    }
}

/// Node 1 is cut off after the handshake, and the connection ends there. With ECMP, the answer to a third node's keepalive may reach node 2.
#[test]
fn a_reset_after_a_takeover_is_the_end_only_if_the_client_still_had_the_connection() {
    let (client, vip, pool) = (client(true, 1), vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    for (ack, expected) in [
        (None, Event::Closed(Reason::EndNotSeen)),
        (Some(501), Event::Closed(Reason::ClientRst)),
    ] {
        let [first, second] = active_active(&plan(
            socket(true, Protocol::Tcp),
            pool.clone(),
            ClientSettings::default(),
        ));
        connect(&first, client, vip);
        first.wait_for(Event::Opened);
        second.pull_from(&first);
        second.forward(&tcp((client, vip, IN), "R", (101, ack), &[]));
        let is_end = |event: &Event| matches!(event, Event::Released | Event::Closed(_));
        assert_eq!(until("the end", || second.events().into_iter().find(is_end)), expected);
    }
}

/// Node 1 reports nothing, as when it is frozen, until it has ended the half-closed session.
#[test]
fn a_late_ack_through_another_node_does_not_undo_the_fin() {
    let (client, vip) = (client(true, 1), vip(true));
    let pool = pool(true, &[1], mode(ForwardingMode::DirectReturn));
    let [first, second] = active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    first.forward(&syn(client, vip));
    first.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
    first.wait_for(Event::Opened);
    second.pull_from(&first);
    first.forward(&tcp((client, vip, IN), "F", (101, Some(501)), &[]));
    first.wait_for(Event::Closed(Reason::ClientFin));
    second.forward(&tcp((client, vip, IN), "", (102, Some(502)), &[]));
    until("the takeover", || second.session(client));
    second.pull_from(&first);
    assert_eq!(second.state(client), Some(SessionState::HalfClosed));
}

/// During a partition node 2 takes a connection over, which then ends on node 1. Node 1 has forgotten it when it hears of the takeover.
#[test]
fn a_takeover_during_a_partition_does_not_bring_a_closed_session_back() {
    let (vip, pool) = (vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    let [first, second] = active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    // The second round comes after the time in which a node passes on every close because of its snapshot.
    for (round, hears_of_close_first) in [(1, false), (2, true)] {
        let wait_for = |node: &Node, event| {
            let count = || node.events().into_iter().filter(|seen| *seen == event).count();
            until("the event", || (count() >= round as usize).then_some(()));
        };
        let client = client(true, round);
        let (source, endpoint) = connect(&first, client, vip);
        wait_for(&first, Event::Opened);
        second.pull_from(&first);
        let ack = tcp((client, vip, IN), "", (101, Some(501)), &[]);
        second.forward(&ack);
        wait_for(&second, Event::Resumed);
        first.forward(&tcp((client, vip, IN), "R", (101, Some(501)), &[]));
        wait_for(&first, Event::Closed(Reason::ClientRst));
        // A reset with a wrong number is forwarded, and does not prolong the flow.
        let stray = tcp((endpoint, source, IN), "R", (9999, None), &[]);
        until("it is forgotten", || (first.run(&stray).action == DROP).then_some(()));

        first.pull_from(&second);
        if hears_of_close_first {
            second.pull_from(&first);
        }
        assert_eq!(first.run(&stray).action, DROP, "round {round}: it stays forgotten");
        second.pull_from(&first);
        first.pull_from(&second);
        let states = [&first, &second].map(|node| node.state(client));
        assert_eq!(states, [None, None], "round {round}");
    }
}

/// Node 1 has not reported the request when the reset reaches node 2, which therefore cannot verify it.
#[test]
fn a_reset_right_after_a_move_is_logged_once_with_all_counts() {
    let (client, vip, pool) = (client(true, 1), vip(true), pool(true, &[1], mode(ForwardingMode::Nat)));
    let nodes = active_active(&plan(socket(true, Protocol::Tcp), pool, ClientSettings::default()));
    let (source, endpoint) = connect(&nodes[0], client, vip);
    nodes[0].wait_for(Event::Opened);
    exchange(&nodes);
    nodes[0].forward(&tcp((client, vip, IN), "", (101, Some(501)), b"ping"));
    nodes[0].forward(&tcp((endpoint, source, IN), "", (501, Some(105)), b"pong!"));
    nodes[1].forward(&tcp((client, vip, IN), "R", (105, Some(506)), &[]));
    assert_eq!(crate::bed::only_close(&nodes), (Reason::ClientRst, 4, Some(5)));
}

#[test]
fn records_of_different_clients_have_different_source_ports() {
    let nodes = pair(true, Protocol::Tcp);
    let (mut numbers, mut ports) = (0.., BTreeSet::new());
    until("records from ten ports", || {
        let (_, record) = open(&nodes, &syn(client(true, numbers.next()?), vip(true)));
        ports.insert(ends(&record)?.0.port());
        (ports.len() == 10).then_some(())
    });
}

/// The old process may exit before the new one has attached.
#[test]
fn a_process_that_stands_by_leaves_its_tcx_program_attached() {
    // Fails before Linux 6.6, which has no TCX.
    let attached = || SchedClassifier::query_tcx(c"eth0", TcAttachType::Ingress).map(|(_, programs)| programs.len());
    let old = Node::serving(
        socket(true, Protocol::Tcp),
        pool(true, &[1], mode(ForwardingMode::Nat)),
        ClientSettings::default(),
    );
    let before = attached().ok();
    assert_ne!(before, Some(0));
    old.forwarder.stand_by();
    drop(old);
    assert_eq!(attached().ok(), before);
}
