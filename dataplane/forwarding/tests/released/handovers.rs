//! Handed-over flows, SYN cookies and record keys. `src/released/stream.rs` describes the responses of the cases `handed-over`, `auto` and
//! `quic`; that of `cookie` has a connection that began with a SYN cookie. The other messages are the release's reactions.

use std::net::SocketAddr;

use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::session::{LocalSessionId, SessionRow, SessionUid};
use guideway_plan::values::ForwardingMode;

use super::{AUTHENTICATED, MAC, Messages, SLOT_BYTES, Status, decode, flow_table, golden, receive};
use crate::bed::frames::ends;
use crate::bed::{Node, host, mode, plan, pool, socket, until};

/// The section `forwarding-keys` as the release declares it: the version, the own key with its sequence number, and the peers that
/// are not connected.
type Keys = (u8, Option<([u64; 2], u64)>, Vec<(u64, Status)>);

/// The IDs of the session and of the flow of the case `handed-over`.
const SESSION_UID: SessionUid = SessionUid(0x0123_4567_89ab_cdef);
const FLOW_ID: u64 = 0x1122_3344_5551_7689;

/// The offsets of sequence numbers and timestamps, and the window scales, are in the mappings.
#[test]
fn released_flows_are_translated_alike() {
    for (case, protocol, senders) in [
        ("handed-over", Protocol::Tcp, &["client", "endpoint"][..]),
        ("cookie", Protocol::Tcp, &["client", "endpoint"]),
        ("quic", Protocol::Udp, &["endpoint"]),
    ] {
        let (golden, node) = (golden(case), serve(Node::start(2, 4096), protocol));
        receive(&node, &golden["response"]);
        for sender in senders {
            let forwarded = node.forward(&golden[&format!("{sender}-packet")]);
            assert_eq!(
                forwarded,
                golden[&format!("{sender}-packet-forwarded")],
                "{case}, {sender}"
            );
        }
    }
}

#[test]
fn released_labels_name_a_replicated_session() {
    let (golden, node) = (golden("handed-over"), serve(Node::start(2, 4096), Protocol::Tcp));
    receive(&node, &golden["response"]);
    assert_eq!(labeled_session(&node, &golden).uid, SESSION_UID);
}

/// The section `forwarding-labels`. A session that is older than the IDs has its flow's.
#[test]
fn released_labels_are_inherited() {
    let golden = golden("handed-over");
    let id = LocalSessionId {
        protocol: Protocol::Tcp,
        worker: 1,
        index: 2,
        generation: 3,
    };
    for (section, uid) in [("labels", SESSION_UID), ("labels-without-uid", SessionUid(FLOW_ID))] {
        let node = inherit_labels(&golden, &golden[section]);
        let session = labeled_session(&node, &golden);
        assert_eq!((session.id, session.uid), (id, uid), "{section}");
        assert_eq!(node.forwarder.export_labels(), golden[section], "{section}");
    }
}

/// The section `forwarding` has the prefix of version 2 if a peer's status has it.
#[test]
fn released_auto_listeners_are_handed_over() {
    let (golden, old) = (golden("auto"), serve(Node::start(2, 4096), Protocol::Tcp));
    receive(&old, &golden["response"]);
    assert_eq!(old.forwarder.export().expect("an export").0, golden["handover"]);
    let new = Node::start(2, 4096);
    new.forwarder
        .take_over(&golden["handover"], None)
        .expect("a supported format");
    assert_eq!(new.forwarder.export().expect("an export").0, golden["handover"]);
}

/// The node's own listeners with NAT follow those of its peers.
#[test]
fn released_own_auto_listeners_are_handed_over() {
    let section = &golden("auto")["handover-with-own"];
    let node = Node::start(2, 4096);
    node.forwarder.take_over(section, None).expect("a supported format");
    assert_eq!(node.forwarder.export().expect("an export").0, *section);
}

#[test]
fn released_keys_are_inherited() {
    let golden = golden("keys");
    let node = inherit_keys(&golden["section"]);
    let parse = |bytes: &[u8]| postcard::from_bytes::<Keys>(bytes).expect("keys");
    let ((version, own, peers), released) = (parse(&node.forwarder.export_keys()), parse(&golden["section"]));
    let [(key, sequence), (released_key, released_sequence)] = [own, released.1].map(|own| own.expect("a key"));
    assert_eq!(
        (version, key, peers.len(), &peers),
        (released.0, released_key, 1, &released.2)
    );
    assert!(sequence > released_sequence, "a sequence number would repeat");
    let request = &self::golden("nat-tcp-ipv4")["first-request"];
    let response = node.forwarder.answer(request).expect("a response");
    assert_eq!(decode(&response).0.status.record_key, released_key);
}

#[test]
fn peer_probe_matches_the_release() {
    let golden = golden("keys");
    assert_eq!(probe(&inherit_keys(&golden["section"])), golden["probe"]);
}

fn serve(node: Node, protocol: Protocol) -> Node {
    let pool = pool(true, &[1, 1], mode(ForwardingMode::Nat));
    node.apply(&plan(socket(true, protocol), pool, ClientSettings::default()));
    node
}

/// The session of the case `handed-over`, which must have its labels.
fn labeled_session(node: &Node, golden: &Messages) -> SessionRow {
    node.forward(&golden["client-packet"]);
    let session = until("the takeover", || node.sessions().pop());
    assert_eq!(
        (session.client, session.sni.as_deref(), session.alpn.as_deref()),
        (([203, 0, 113, 7], 40_000).into(), Some("shop.test"), Some("h2"))
    );
    session
}

/// Node 1 after an upgrade with the flow of the case `handed-over`.
fn inherit_labels(golden: &Messages, labels: &[u8]) -> Node {
    let node = Node::start(1, 4096);
    let slot = golden["response"].last_chunk::<SLOT_BYTES>().expect("a flow");
    let section = &self::golden("nat-tcp-ipv4")["handover"];
    (node.forwarder.take_over(section, Some(flow_table(slot)))).expect("a supported format");
    let node = serve(node, Protocol::Tcp);
    node.forwarder.import_labels(labels);
    node.forwarder.activate();
    node
}

/// Node 1 after an upgrade during which it could not reach node 2.
fn inherit_keys(section: &[u8]) -> Node {
    let node = Node::start(1, 4096);
    let alone = node.forwarder.export().expect("an export").0;
    node.forwarder.take_over(&alone, None).expect("a supported format");
    node.forwarder.import_keys(section);
    let node = serve(node, Protocol::Tcp);
    node.forwarder.activate();
    node
}

/// The UDP payload of a probe along the path of the records.
fn probe(node: &Node) -> Vec<u8> {
    let peer = SocketAddr::new(host(true, 2), 7446);
    // Those of a segment have a 1 in the mapping.
    let has_empty_mapping = |frame: &[u8]| frame[super::MAPPING..MAC.start].iter().all(|byte| *byte == 0);
    let frame = node.sent(|frame| ends(frame).is_some_and(|(_, to)| to == peer) && has_empty_mapping(frame));
    frame[AUTHENTICATED.start..].to_vec()
}
