//! Serves this node's side of the replication stream: a snapshot of the flow table, then its changes.

use super::transfers::Readers;
use super::{Inputs, Program, now, random};
use crate::abi::Flow;
use crate::lifecycle::{Log, Peers, belongs_in_snapshot};
use crate::stream::{BATCH, Cursor};

/// Slots that one response scans for a snapshot.
const SCANNED: u32 = 65_536;

pub(super) struct StreamSource {
    /// Random; identifies this flow table to the peers.
    pub(super) session: u64,
    pub(super) log: Log,
    /// When a peer last read a snapshot.
    pub(super) snapshot_read: Option<i64>,
    pub(super) readers: Readers,
}

impl StreamSource {
    pub(super) fn new() -> StreamSource {
        StreamSource {
            session: random(),
            log: Log::default(),
            snapshot_read: None,
            readers: Readers::new(now()),
        }
    }

    /// Returns the next cursor, and whether a snapshot has begun.
    pub(super) fn read_stream(
        &mut self,
        program: &Program,
        inputs: &Inputs,
        cursor: Option<Cursor>,
        flows: &mut Vec<Flow>,
    ) -> (Cursor, bool) {
        let log = &self.log.changes;
        let resumed = cursor.filter(|cursor| cursor.session == self.session && log.has(cursor.position));
        let is_new = resumed.is_none();
        let start = Cursor {
            session: self.session,
            snapshot: Some(0),
            // After an upgrade, the log begins with the last closes of the previous process, which its readers may have missed.
            position: if cursor.is_some() && inputs.receipts.is_inherited && log.has(0) {
                0
            } else {
                log.end()
            },
        };
        let mut cursor = resumed.unwrap_or(start);
        *flows = log.since(cursor.position, BATCH);
        cursor.position += flows.len() as u64;
        if let Some(first) = cursor.snapshot {
            self.snapshot_read = Some(now());
            let (used, most) = (program.kernel.used_slots(), flows.len() + BATCH);
            let is_wanted = |flow: &Flow| belongs_in_snapshot(flow, inputs.own());
            let mut slot = first;
            while slot < used.min(first.saturating_add(SCANNED)) && flows.len() < most {
                flows.extend(program.kernel.slots.get(slot).map(|slot| slot.read()).filter(is_wanted));
                slot += 1;
            }
            cursor.snapshot = (slot < used).then_some(slot);
        }
        self.readers.note_response(cursor.snapshot.is_none(), now());
        (cursor, is_new)
    }
}
