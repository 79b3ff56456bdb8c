//! Copies the flow table of the previous process in an in-place upgrade.
//!
//! The whole table is copied while that process still serves. Around the moment at which this one's program takes over, only the flows
//! that are new since then are copied, because the lock is held and the lease runs out. The other changes follow in slices, before the
//! first sweep.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use crate::abi::{Flow, flag};
use crate::engine::peers::is_open;
use crate::engine::{FlowTable, Program, now};
use crate::kernel::{Slot, Slots};
use crate::lifetime::SECOND;

/// Slots that are copied at once.
const SLICE: u32 = 4096;
/// Slices that are copied before the activation ends: a table of the default size.
const FIRST_SLICES: u32 = 64;
/// Covers the program's coarse clock, and a handshake that was under way.
const MARGIN: i64 = 5 * SECOND;

#[derive(Default)]
pub(in crate::engine) struct Import {
    /// When the copy of the previous process's table began.
    pub(in crate::engine) imported: i64,
    catch_up: Option<CatchUp>,
}

/// The changes that remain to be copied.
struct CatchUp {
    table: Slots,
    next: u32,
}

impl Import {
    /// The first copy.
    pub(in crate::engine) fn import_all(&mut self, flows: &mut FlowTable, program: &mut Program, table: &Slots) {
        self.imported = now();
        // This table continues that one, so it has lost no flow.
        flows.created = i64::MIN;
        import(flows, program, table, 0..table.len(), |slot| {
            Some(slot.read()).filter(is_open)
        });
    }

    pub(in crate::engine) fn begin_catch_up(&mut self, flows: &mut FlowTable, program: &mut Program, table: Slots) {
        self.catch_up = Some(CatchUp { table, next: 0 });
        for _ in 0..FIRST_SLICES {
            self.continue_catch_up(flows, program);
        }
    }

    /// Copies the next slice of changes, closes among them. Returns whether there was one.
    pub(in crate::engine) fn continue_catch_up(&mut self, flows: &mut FlowTable, program: &mut Program) -> bool {
        let Some(CatchUp { table, next: first }) = self.catch_up.take() else {
            return false;
        };
        let (next, since) = (first.saturating_add(SLICE), self.imported - MARGIN);
        // Idle flows too: the previous process may have got one from a peer since the first copy.
        let is_wanted = |flow: &Flow| is_open(flow) || (flow.has(flag::CLOSED) && flow.seen >= since);
        import(flows, program, &table, first..next, |slot| {
            Some(slot.read()).filter(is_wanted)
        });
        self.catch_up = (next < table.len()).then_some(CatchUp { table, next });
        true
    }
}

/// Copies the flows without which packets would be dropped, and those that get labels from the previous process.
pub(in crate::engine) fn import_new(flows: &mut FlowTable, program: &mut Program, table: &Slots, since: i64) {
    let is_new = |flow: &Flow| flow.created >= since - MARGIN || flow.is_handed_over();
    import(flows, program, table, 0..table.len(), |slot| {
        Some(slot.read()).filter(|flow| is_open(flow) && is_new(flow))
    });
}

fn import(
    flows: &mut FlowTable,
    program: &mut Program,
    table: &Slots,
    slots: Range<u32>,
    select: impl Fn(&Slot) -> Option<Flow>,
) {
    for first in slots.step_by(SLICE as usize) {
        let slice = (first..).take(SLICE as usize).map_while(|slot| table.get(slot));
        let used = slice.filter(|slot| slot.flags.load(Relaxed) & flag::USED != 0);
        flows.merge(program, &used.filter_map(&select).collect::<Vec<Flow>>(), 0, None);
    }
}
