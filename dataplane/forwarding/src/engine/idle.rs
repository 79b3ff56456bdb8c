//! Detects that the replication stream has nothing to tell, so that a peer's pull can wait for a change.

use super::{Engine, now};
use crate::connections::Cursor;
use crate::lifetime::SECOND;
use crate::stream::Status;

/// By then every connected peer has pulled the last change.
const SETTLED: i64 = 2 * SECOND;

/// The last change of the state that a replication pull reports.
#[derive(Default)]
pub(super) struct LastChange {
    status: Option<Status>,
    /// The stream's session and end, the number of the last record, and the end of the connections' log.
    position: (u64, u64, u64, Option<Cursor>),
    at: i64,
}

impl Engine {
    /// Whether the flow table is empty and nothing has changed for a while. With flows, or with a member that is down, the peers expect a
    /// response to each of their ticks.
    pub(crate) fn update_idleness(&mut self) -> bool {
        let Some(running) = self.running.as_ref().filter(|_| !self.is_standing_by) else {
            return false;
        };
        let (stream, last) = (&running.flows.stream, &mut self.last_change);
        let position = (
            stream.session,
            stream.log.changes.end(),
            running.program.kernel.state().sequence,
            Some(self.inputs.connections.lock().end()),
        );
        let status = Some(running.status(&self.inputs));
        let is_busy = !running.flows.is_empty() || self.inputs.cluster.peers.values().any(|peer| !peer.is_live);
        if is_busy || last.position != position || last.status != status {
            *last = LastChange {
                status,
                position,
                at: now(),
            };
        }
        now() >= last.at + SETTLED
    }
}
