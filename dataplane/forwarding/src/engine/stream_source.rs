//! Serves this node's side of the replication stream: a snapshot of the flow table, then its changes.

use super::peers::is_open;
use super::transfers::Readers;
use super::{Program, now, random};
use crate::abi::{FROM_CLIENT, Flow, flag};
use crate::stream::{BATCH, Cursor, Log};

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

    /// Returns the next cursor, and whether a snapshot has begun. `own` is this node's number.
    pub(super) fn read_stream(
        &mut self,
        program: &Program,
        own: u32,
        cursor: Option<Cursor>,
        flows: &mut Vec<Flow>,
    ) -> (Cursor, bool) {
        let cursor = cursor.filter(|cursor| cursor.session == self.session);
        let resumed = cursor.and_then(|cursor| Some((cursor, self.log.since(cursor.position, BATCH)?)));
        let is_new = resumed.is_none();
        let start = Cursor {
            session: self.session,
            snapshot: Some(0),
            position: self.log.end(),
        };
        let (mut cursor, changes) = resumed.unwrap_or((start, Vec::new()));
        cursor.position += changes.len() as u64;
        *flows = changes;
        if let Some(first) = cursor.snapshot {
            self.snapshot_read = Some(now());
            let (used, most) = (program.kernel.used_slots(), flows.len() + BATCH);
            let is_wanted = |flow: &Flow| belongs_in_snapshot(flow, own);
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

/// A snapshot has this node's closed flows too, because the reader may have them already and have missed the close, as after an in-place
/// upgrade or a pause. A mere timeout is left out. With DirectReturn, however, the client's FIN and a timeout are the usual end.
fn belongs_in_snapshot(flow: &Flow, own: u32) -> bool {
    let has_ended = !flow.has(flag::EXPIRED) || flow.has(flag::FIN[FROM_CLIENT]);
    is_open(flow) || (flow.carrier == own && flow.has(flag::CLOSED) && has_ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_has_the_close_of_a_direct_return_connection() {
        let expired = flag::USED | flag::CLOSED | flag::EXPIRED;
        let flows = [expired | flag::FIN[FROM_CLIENT], expired].map(|flags| Flow {
            flags,
            carrier: 2,
            ..Flow::default()
        });
        assert_eq!(flows.map(|flow| belongs_in_snapshot(&flow, 2)), [true, false]);
    }
}
