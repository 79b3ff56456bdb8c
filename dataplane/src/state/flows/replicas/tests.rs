mod released;

use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;

use super::stream::{LOG_CAPACITY, ReplicationCursor};
use super::*;
use crate::core::quic::Header;

const NODE: NodeId = NodeId(1);

fn table() -> FlowReplicas {
    let table = FlowReplicas::new(1, Clock::start(), NodeMetrics::register());
    table.enable(|| ());
    table
}

fn flow(port: u16) -> FlowKey {
    FlowKey::five_tuple(Protocol::Udp, 443, ([192, 0, 2, 1], port).into())
}

fn slot(index: u16) -> Slot {
    Slot::new(
        0,
        Key {
            index: index.into(),
            generation: 0,
        },
    )
}

fn replica(endpoint: u8) -> Replica {
    Replica {
        pool: PoolNumber(1),
        endpoint: ([10, 0, 0, endpoint], 443).into(),
        selected: Micros(0),
        idle_seconds: 600,
        quic: None,
    }
}

/// Sends batches until the peer is up to date.
fn sync(from: &FlowReplicas, cursor: &mut ReplicationCursor, to: &FlowReplicas) {
    loop {
        let batch = from.next_batch(cursor, true);
        assert!(batch.request.len() < 1 << 20);
        let is_accepted = batch.request.is_empty() || from.acknowledge(cursor, &batch, to.receive(&batch.request));
        if is_accepted && !batch.has_more {
            return;
        }
    }
}

fn used(table: &FlowReplicas) -> usize {
    table.used.load(Ordering::Relaxed)
}

#[test]
fn snapshot_and_changes_reach_a_peer() {
    let (own, peer, mut cursor) = (table(), table(), ReplicationCursor::new(NODE));
    (0..1000).for_each(|port| own.publish(flow(port), slot(port), replica(1)));
    let first = own.next_batch(&mut cursor, false);
    assert!(first.has_more && own.acknowledge(&mut cursor, &first, peer.receive(&first.request)));
    (0..500).for_each(|port| own.withdraw(flow(port), slot(port)));
    (1000..3000).for_each(|port| own.publish(flow(port), slot(port), replica(2)));
    // Its response is lost.
    let late = own.next_batch(&mut cursor, false);
    peer.receive(&late.request);
    own.withdraw(flow(1000), slot(1000));
    sync(&own, &mut cursor, &peer);
    peer.receive(&late.request);
    assert_eq!(used(&peer), 2499);
    assert_eq!(
        [499, 500, 1000, 1001].map(|port| peer.of_flow(flow(port)).len()),
        [0, 1, 0, 1]
    );

    own.publish(flow(1), slot(1), replica(1));
    own.withdraw(flow(1), slot(1));
    assert!(
        own.next_batch(&mut cursor, false).request.is_empty(),
        "a short flow is never sent"
    );
    let restarted = table();
    sync(&own, &mut cursor, &restarted);
    assert_eq!(used(&restarted), 2499);
}

#[test]
fn peer_behind_the_log_gets_a_new_session() {
    let (own, peer, mut cursor) = (table(), table(), ReplicationCursor::new(NODE));
    own.publish(flow(1), slot(1), replica(1));
    sync(&own, &mut cursor, &peer);
    own.publish(flow(2), slot(2), replica(2));
    (0..LOG_CAPACITY).for_each(|_| own.log.push(flow(3), slot(3), false));
    sync(&own, &mut cursor, &peer);
    peer.expire(|_| true);
    assert_eq!((used(&peer), peer.of_flow(flow(2)).len()), (2, 1));
}

#[test]
fn records_of_a_lost_node_last_until_they_resume_or_time_out() {
    let (lost, own, mut cursor) = (table(), table(), ReplicationCursor::new(NODE));
    (1..=2).for_each(|number| lost.publish(flow(number.into()), slot(number.into()), replica(number)));
    sync(&lost, &mut cursor, &own);
    let later = |seconds| own.clock.now().after(Duration::from_secs(seconds));
    own.expire_at(|_| true, later(10_000));
    assert_eq!(
        (
            own.orphaned_endpoints(|_| true).len(),
            own.orphaned_endpoints(|_| false).len()
        ),
        (0, 2)
    );
    own.publish(flow(1), slot(7), replica(1));
    own.expire_at(|_| false, later(100));
    assert_eq!(
        own.orphaned_endpoints(|_| true),
        [(PoolNumber(1), replica(2).endpoint)].into()
    );
    own.expire_at(|_| false, later(700));
    assert_eq!(used(&own), 0);
    sync(&lost, &mut cursor, &own);
    assert_eq!(used(&own), 2, "the node is back");
}

#[test]
fn another_endpoint_supersedes_an_own_flow() {
    let (peer, own, mut cursor) = (table(), table(), ReplicationCursor::new(NODE));
    for port in [1, 2] {
        own.publish(flow(port.into()), slot(port.into()), replica(1));
        peer.publish(flow(port.into()), slot(9), replica(port));
    }
    sync(&peer, &mut cursor, &own);
    let superseded = own.take_superseded(0).expect("one flow");
    assert_eq!(superseded.iter().map(|(key, _)| key.index).collect::<Vec<_>>(), [2]);
    assert!(own.take_superseded(0).is_none());
}

#[test]
fn claims_of_one_id_coexist_and_end_with_their_flows() {
    let own = table();
    let mut state = QuicState::default();
    state.ids.on_reply(&[0xc0, 0, 0, 0, 1, 0, 6, 5, 1, 2, 3, 4, 5], Some(2));
    let quic = Some(Arc::new(state));
    for (port, endpoint) in [(1, 1), (2, 1), (3, 2)] {
        own.publish(
            flow(port),
            slot(port),
            Replica {
                quic: quic.clone(),
                ..replica(endpoint)
            },
        );
    }
    let (known, migrated) = (
        Header::Short(&[5, 1, 2, 3, 4, 5, 6, 7]),
        Header::Short(&[5, 1, 2, 9, 9, 9, 9, 9]),
    );
    let counts = |port| {
        let found = [
            own.ids.by_connection_id(port, known),
            own.ids.by_connection_id(port, migrated),
            own.ids.by_server_id(port, migrated),
        ];
        found.map(|replicas| replicas.len())
    };
    assert_eq!((counts(443), counts(444)), ([2, 0, 2], [0; 3]));
    for (port, left) in [(1, 2), (2, 1), (3, 0)] {
        own.withdraw(flow(port), slot(port));
        assert_eq!(counts(443), [left, 0, left]);
    }
}
