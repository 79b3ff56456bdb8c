//! The replication stream of proxied UDP flows: the batches that a node pushes to each peer, in postcard.
//!
//! A session starts with a snapshot of the node's flows, interleaved with the log of changes. The log holds only keys, and
//! a batch has each open flow's state at the time of sending, so the order of the two does not matter, and a flow that ends
//! before it is sent costs nothing. A peer that restarts, or falls behind the log, gets a new session.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, OnceLock};

use guideway_plan::NodeId;
use guideway_plan::change_log::ChangeLog;
use guideway_plan::flow::FlowKey;
use serde::{Deserialize, Serialize};

use super::{FlowReplicas, OWN, Record, RecordKey, Replica, Slot, lock};
use crate::core::time::Micros;

/// The first byte of a batch. It is the format's version, and starts no other peer request.
const VERSION: u8 = 0xf1;
const ACCEPTED: &[u8] = &[VERSION, 0];
const UNKNOWN_SESSION: &[u8] = &[VERSION, 1];

/// Changes that the log keeps. A peer that is further behind gets a new session.
pub(super) const LOG_CAPACITY: usize = 1 << 17;
/// Changes per batch from the log, and from the snapshot. One has less than 1 KiB, and a peer request at most 1 MiB.
const BATCH: [usize; 2] = [768, 256];
/// Enough for a change without QUIC state.
const TYPICAL_CHANGE_BYTES: usize = 64;

/// The recent changes of this node's flows.
#[derive(Default)]
pub(super) struct Log {
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    state: Mutex<LogState>,
}

#[derive(Default)]
struct LogState {
    /// Each with whether it is a removal.
    entries: ChangeLog<(FlowKey, Slot, bool), LOG_CAPACITY>,
    /// Whether `wake` was called since the log was last read.
    has_woken: bool,
}

/// How far a peer has got.
#[derive(Debug)]
pub struct ReplicationCursor {
    node: NodeId,
    session: u64,
    sequence: u64,
    /// `None` until the peer has accepted the session.
    position: Option<Position>,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    log: u64,
    /// The snapshot's next shard, and the last key that it has taken from there.
    shard: usize,
    after: Option<RecordKey>,
}

/// A request to a peer.
#[derive(Debug)]
pub struct ReplicationBatch {
    /// The encoded request; empty if the peer needs none.
    pub request: Vec<u8>,
    /// Whether another batch should follow at once.
    pub has_more: bool,
    end: Position,
}

#[derive(Serialize, Deserialize)]
struct Message {
    node: NodeId,
    session: u64,
    sequence: u64,
    starts_session: bool,
    changes: Vec<Change>,
}

#[derive(Serialize, Deserialize)]
struct Change {
    flow: [u8; FlowKey::LENGTH],
    slot: Slot,
    /// With the microseconds since its endpoint was selected; `None` if the flow has ended.
    replica: Option<(Replica, u64)>,
}

impl Log {
    pub(super) fn push(&self, flow: FlowKey, slot: Slot, is_removal: bool) {
        let Some(wake) = self.wake.get() else { return };
        let mut state = lock(&self.state);
        state.entries.push((flow, slot, is_removal));
        let has_woken = std::mem::replace(&mut state.has_woken, true);
        drop(state);
        if !has_woken {
            wake();
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").finish_non_exhaustive()
    }
}

impl ReplicationCursor {
    /// A new session from `node`, which is this one, to some peer.
    pub fn new(node: NodeId) -> ReplicationCursor {
        ReplicationCursor {
            node,
            session: RandomState::new().hash_one(node),
            sequence: 0,
            position: None,
        }
    }
}

impl FlowReplicas {
    /// Starts to record this node's flows for its peers. Workers call `wake` at the first change after each batch, so it
    /// must not block. Later calls do nothing.
    pub fn enable(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.log.wake.get_or_init(|| Box::new(wake));
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.log.wake.get().is_some()
    }

    /// The next batch for a peer. With `keepalive` it has a request even without changes, if this node has flows, so that a
    /// peer that has restarted gets them again.
    pub fn next_batch(&self, cursor: &mut ReplicationCursor, keepalive: bool) -> ReplicationBatch {
        let mut log = lock(&self.log.state);
        log.has_woken = false;
        if cursor.position.is_some_and(|position| !log.entries.has(position.log)) {
            self.resync(cursor);
        }
        let log_end = log.entries.end();
        let mut end = cursor.position.unwrap_or(Position {
            log: log_end,
            shard: 0,
            after: None,
        });
        if cursor.position.is_none() {
            // An unacknowledged first batch may have arrived, and its flows may have ended since.
            *cursor = ReplicationCursor::new(cursor.node);
        }
        let entries = log.entries.since(end.log, BATCH[0]);
        drop(log);
        end.log += entries.len() as u64;
        let (now, mut changes) = (self.clock.now(), Vec::with_capacity(entries.len()));
        for (flow, slot, is_removal) in entries {
            let key = self.key(flow, OWN, slot);
            // A flow that is published again has a later entry.
            if is_removal {
                changes.push(Change::of(&key, None, now));
            } else if let Some(record) = self.shard(&key).get_mut(&key) {
                changes.push(Change::of(&key, Some(record), now));
            }
        }
        self.continue_snapshot(&mut end, &mut changes, now);
        cursor.sequence += 1;
        let message = Message {
            node: cursor.node,
            session: cursor.session,
            sequence: cursor.sequence,
            starts_session: cursor.position.is_none(),
            changes,
        };
        let keepalive = keepalive && self.own_flows.load(Ordering::Relaxed) > 0;
        let request = if message.starts_session || keepalive || !message.changes.is_empty() {
            // These types have no value that postcard rejects.
            let mut request = Vec::with_capacity(TYPICAL_CHANGE_BYTES * (message.changes.len() + 1));
            request.push(VERSION);
            postcard::to_extend(&message, request).unwrap_or_default()
        } else {
            cursor.position = Some(end);
            Vec::new()
        };
        ReplicationBatch {
            request,
            has_more: end.log < log_end || end.shard < self.shards.len(),
            end,
        }
    }

    /// Handles the peer's response to a batch. Returns whether it was accepted; if not, the next batch makes up for it.
    pub fn acknowledge(&self, cursor: &mut ReplicationCursor, batch: &ReplicationBatch, response: &[u8]) -> bool {
        match response {
            ACCEPTED => cursor.position = Some(batch.end),
            UNKNOWN_SESSION => self.resync(cursor),
            _ => {}
        }
        response == ACCEPTED
    }

    /// Whether a peer request is a batch.
    pub fn is_request(request: &[u8]) -> bool {
        request.first() == Some(&VERSION)
    }

    /// Applies a peer's batch, and returns the response.
    pub fn receive(&self, request: &[u8]) -> &'static [u8] {
        let Some(Ok(message)) = request.strip_prefix(&[VERSION]).map(postcard::from_bytes::<Message>) else {
            return &[];
        };
        let (now, mut origins) = (self.clock.now(), lock(&self.origins));
        let number = (message.session, message.sequence);
        let Some(origin) = origins.accept(message.node, number, message.starts_session, now) else {
            return UNKNOWN_SESSION;
        };
        for Change { flow, slot, replica } in message.changes {
            let replica = replica.map(|(replica, age)| Replica {
                selected: Micros(now.0.saturating_sub(age)),
                ..replica
            });
            if let Some(flow) = FlowKey::from_bytes(flow) {
                self.store(self.key(flow, origin, slot), replica);
            }
        }
        self.report_usage();
        ACCEPTED
    }

    fn resync(&self, cursor: &mut ReplicationCursor) {
        self.metrics.flow_replication_resyncs.increment(1);
        cursor.position = None;
    }

    fn continue_snapshot(&self, position: &mut Position, changes: &mut Vec<Change>, now: Micros) {
        let limit = changes.len() + BATCH[1];
        while let Some(shard) = self.shards.get(position.shard) {
            let start = position.after.map_or(Bound::Unbounded, Bound::Excluded);
            let mut shard = lock(shard);
            for (key, record) in shard
                .range_mut((start, Bound::Unbounded))
                .filter(|(key, _)| key.origin == OWN)
            {
                if changes.len() == limit {
                    return;
                }
                changes.push(Change::of(key, Some(record), now));
                position.after = Some(*key);
            }
            (position.shard, position.after) = (position.shard + 1, None);
        }
    }
}

impl Change {
    fn of(key: &RecordKey, record: Option<&mut Record>, now: Micros) -> Change {
        Change {
            flow: key.flow.as_bytes().try_into().unwrap_or_default(),
            slot: key.slot,
            replica: record.map(|record| {
                record.is_sent = true;
                (record.replica.clone(), now.0.saturating_sub(record.replica.selected.0))
            }),
        }
    }
}
