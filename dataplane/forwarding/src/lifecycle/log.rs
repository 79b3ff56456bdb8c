//! The changes that the peers read, and the closes that a peer's older changes must not undo.

use std::collections::BTreeSet;

use guideway_plan::change_log::ChangeLog;

use crate::abi::{Flow, flag};
use crate::lifetime::SECOND;

/// Changes that the log keeps, and for how long. A reader that falls further behind starts again with a snapshot.
const LOG_CHANGES: usize = 131_072;
const LOG_AGE: i64 = 10 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) changes: ChangeLog<Flow, LOG_CHANGES>,
    /// Until then no change is dropped for its age.
    kept_until: i64,
    /// Until then no close is forgotten.
    remembered_until: i64,
    /// The IDs of the flows that have closed, in two generations of at most [`LOG_CHANGES`].
    closed: [BTreeSet<u64>; 2],
}

impl Log {
    pub(crate) fn push(&mut self, flow: &Flow) {
        let flags = flow.flags & !flag::UNLINKED;
        self.changes.push(Flow { flags, ..*flow });
    }

    /// A peer that returns from a partition needs the closes that it has missed, and a snapshot has only the latest.
    pub(crate) fn keep_for_absent_peer(&mut self, now: i64) {
        self.kept_until = now + LOG_AGE;
    }

    /// An absent peer's log has older changes of the flow, which may arrive after the table has forgotten it.
    pub(crate) fn remember_close(&mut self, now: i64, flow: &Flow) {
        if now < self.kept_until {
            self.remember_missed_close(now, flow);
        }
    }

    /// The same for a flow that the table lacks, whether a peer is absent or not. Another peer's older change may still be on its way.
    pub(crate) fn remember_missed_close(&mut self, now: i64, flow: &Flow) {
        if !flow.is_closed_for_good() {
            return;
        }
        self.remembered_until = now + LOG_AGE;
        if self.closed[0].len() == LOG_CHANGES {
            self.closed[1] = std::mem::take(&mut self.closed[0]);
        }
        self.closed[0].insert(flow.mapping.id);
    }

    pub(crate) fn remembers_close(&self, flow: &Flow) -> bool {
        self.closed.iter().any(|ids| ids.contains(&flow.mapping.id))
    }

    pub(crate) fn trim(&mut self, now: i64) {
        self.changes.mark(now);
        if now >= self.kept_until {
            self.changes.drop_until(now - LOG_AGE);
        }
        if now >= self.kept_until.max(self.remembered_until) {
            self.closed = Default::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closes_are_remembered_while_a_peer_is_absent_unless_they_are_timeouts() {
        let flows = [(1, flag::CLOSED), (2, flag::CLOSED | flag::EXPIRED), (3, 0)].map(|(id, flags)| {
            let mut flow = Flow::default();
            (flow.mapping.id, flow.flags) = (id, flags);
            flow
        });
        let mut log = Log::default();
        let remembered = |log: &Log| flows.map(|flow| log.remembers_close(&flow));
        log.remember_close(0, &flows[0]);
        assert_eq!(remembered(&log), [false; 3]);
        log.keep_for_absent_peer(0);
        flows.iter().for_each(|flow| log.remember_close(1, flow));
        log.trim(LOG_AGE - 1);
        assert_eq!(remembered(&log), [true, false, false]);
        log.trim(LOG_AGE + 1);
        assert_eq!(remembered(&log), [false; 3]);
    }
}
