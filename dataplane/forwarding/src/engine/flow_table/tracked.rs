//! Per-slot user-space state of the flow table.

use std::sync::Arc;

use crate::engine::services::Names;
use crate::lifecycle::Life;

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

/// The user-space state of one slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tracked {
    pub(super) life: Life,
    pub(super) names: Option<Arc<Names>>,
    /// The ID of the listener whose share it counts toward, or 0.
    pub(in crate::engine) listener: u32,
    /// The endpoint's port in the pool, which on a port range is not the flow's.
    pub(super) endpoint_port: u16,
    /// Whether it counts toward the half-open budget.
    pub(in crate::engine) is_unassured: bool,
    /// As of the last time that the sweep read the slot.
    pub(super) kind: Kind,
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
}
