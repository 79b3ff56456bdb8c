//! A graceful stop: leaves the flows to the peers with all their counts, or logs them if there is no peer.

use super::Pass;
use crate::engine::{Engine, now, number};
use crate::lifecycle::{Event, Peers};

/// Slots that are visited under one lock.
const SLICE: u32 = 4096;

impl Engine {
    /// Whether a peer that has a flow table stays.
    pub(crate) fn has_successor(&self) -> bool {
        let receipts = &self.inputs.receipts;
        (self.inputs.replicating()).any(|node| !receipts.is_peer_retiring(number(node)))
    }

    pub(crate) fn begin_retirement(&mut self) {
        self.inputs.receipts.is_retiring = true;
    }

    /// Visits the flows from a slot on, and with `is_last` logs their sessions. Returns where the next slice begins.
    pub(crate) fn visit_slice(&mut self, first: u32, is_last: bool) -> Option<u32> {
        let running = self.running.as_mut().filter(|_| !self.is_standing_by)?;
        let used = running.program.kernel.used_slots();
        let (end, mut pass) = (
            used.min(first.saturating_add(SLICE)),
            Pass::new(&mut running.program, &self.inputs),
        );
        for slot in first..end {
            if pass.read(slot).is_some_and(|flow| !flow.has(crate::abi::flag::CLOSED)) {
                running.flows.visit(&mut pass, slot);
                if is_last {
                    running.flows.notify(&mut pass, slot, Event::Shutdown);
                }
            }
        }
        self.retired = Some(now());
        (end < used).then_some(end)
    }

    /// Whether the peers have merged all that the node knew when it retired.
    pub(crate) fn has_retired(&self) -> bool {
        let is_unused = (self.running.as_ref()).is_none_or(|running| running.program.kernel.used_slots() == 0);
        is_unused || self.retired.is_none_or(|time| self.inputs.confirmed() > time)
    }
}
