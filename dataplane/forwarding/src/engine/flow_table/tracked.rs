//! Per-slot user-space state of the flow table.

use std::sync::Arc;

use crate::abi::Flow;
use crate::engine::services::Names;
use crate::lifetime::SECOND;

/// [`Tracked::state`]
pub(in crate::engine) mod state {
    /// The node counts the session as active here.
    pub(crate) const OPEN: u8 = 1;
    /// The flow came from the stream, so it is not a new session.
    pub(crate) const IMPORTED: u8 = 2;
    /// Its next packet makes it due.
    pub(crate) const QUIET: u8 = 4;
    /// It has had packets that the peers have not been told of.
    pub(crate) const UNREPORTED: u8 = 8;
    pub(crate) const RELAYED: u8 = 16;
    /// Its client is probed for a missed FIN only once, since the answers count as traffic. Only replicas are `RELAYED`.
    pub(crate) const PROBED: u8 = RELAYED;
    /// It is unlinked, and is freed when it is due.
    pub(crate) const FREEING: u8 = 32;
    /// It is closed, and the sweep need not read its slot before it is due.
    pub(crate) const LINGERING: u8 = 64;
    /// It counts toward the half-open budget.
    pub(crate) const UNASSURED: u8 = 128;
}

/// A slot's `state` label in `guideway_forwarding_flows`, in the order of that gauge's labels. Free slots are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    Carried,
    Replica,
    Closed,
    Affinity,
    #[default]
    Free,
}

/// The user-space state of one slot. Times are in tenths of a second, to keep it small.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tracked {
    pub(super) names: Option<Arc<Names>>,
    /// The bytes that some node's metrics include.
    pub(super) accounted: [u64; 2],
    pub(super) due: u32,
    /// When the peers were last told of it; of a closed flow, when it was closed. 0 for never.
    pub(super) reported: u32,
    /// The ID of the listener whose share it counts toward, or 0.
    pub(in crate::engine) listener: u32,
    /// The endpoint's port in the pool, which on a port range is not the flow's.
    pub(super) endpoint_port: u16,
    pub(super) state: u8,
    /// As of the last time that the sweep read the slot.
    pub(super) kind: Kind,
}

#[inline]
pub(super) fn tenths(time: i64) -> u32 {
    u32::try_from(time.max(0) / (SECOND / 10)).unwrap_or(u32::MAX)
}

impl Tracked {
    /// Room for every slot. Only the pages that are used become resident, and the table is never copied to grow.
    pub(super) fn table(slots: u32) -> Vec<Tracked> {
        Vec::with_capacity(slots as usize)
    }

    #[inline]
    pub(super) fn of(all: &mut Vec<Tracked>, slot: u32) -> &mut Tracked {
        let slot = slot as usize;
        if all.len() <= slot {
            all.resize_with(slot + 1, Tracked::default);
        }
        &mut all[slot]
    }

    pub(super) fn reported_at(&self) -> Option<i64> {
        (self.reported > 0).then(|| i64::from(self.reported) * (SECOND / 10))
    }

    /// Whether the node has nothing left to count of a flow: no open session, and no bytes.
    pub(super) fn is_settled(&self, flow: &Flow) -> bool {
        !self.has(state::OPEN)
            && self
                .accounted
                .iter()
                .zip(flow.bytes)
                .all(|(accounted, bytes)| *accounted >= bytes)
    }

    pub(in crate::engine) fn has(&self, state: u8) -> bool {
        self.state & state != 0
    }

    /// Sets or clears a state, and returns whether that changed it.
    pub(in crate::engine) fn set(&mut self, state: u8, is_set: bool) -> bool {
        let has_changed = self.has(state) != is_set;
        self.state = if is_set {
            self.state | state
        } else {
            self.state & !state
        };
        has_changed
    }
}
