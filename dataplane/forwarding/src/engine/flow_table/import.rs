//! Copies the flow table of the previous process in an in-place upgrade.
//!
//! The whole table is copied while that process still serves. Around the moment at which this one's program takes over, only the flows
//! that are new since then are copied, because the lock is held and the lease runs out. The other changes follow in slices, before the
//! first sweep.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use super::Pass;
use crate::abi::{Flow, flag};
use crate::engine::{FlowTable, now};
use crate::kernel::{Slot, Slots};
use crate::lifecycle::{Origin, Peers};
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
    /// The flows of that copy: the slot in that table, and the ID.
    copied: Vec<(u32, u64)>,
    catch_up: Option<CatchUp>,
}

/// The changes that remain to be copied.
struct CatchUp {
    table: Slots,
    next: u32,
}

impl Import {
    /// The first copy.
    pub(in crate::engine) fn import_all(&mut self, flows: &mut FlowTable, pass: &mut Pass<'_>, table: &Slots) {
        self.imported = now();
        // This table continues that one, so it has lost no flow.
        flows.created = i64::MIN;
        import(flows, pass, table, 0..table.len(), |index, flow| {
            self.copied.extend(flow.is_open().then_some((index, flow.mapping.id)));
            flow.is_open()
        });
    }

    /// Closes the flows of the first copy that the previous process has closed and already forgotten.
    fn close_forgotten(&mut self, flows: &mut FlowTable, pass: &mut Pass<'_>, table: &Slots) {
        let is_forgotten = |(index, id): &(u32, u64)| {
            let flow = table.get(*index).map(Slot::read);
            flow.is_none_or(|flow| !flow.has(flag::USED) || flow.mapping.id != *id)
        };
        let copied = std::mem::take(&mut self.copied).into_iter();
        let forgotten: BTreeSet<u64> = copied.filter(is_forgotten).map(|(_, id)| id).collect();
        if forgotten.is_empty() {
            return;
        }
        let own = (0..pass.program.kernel.used_slots()).filter_map(|slot| pass.program.kernel.slots.get(slot));
        let closes: Vec<Flow> = (own.map(Slot::read))
            .filter(|flow| flow.is_open() && forgotten.contains(&flow.mapping.id))
            .map(|flow| Flow {
                // The reason is unknown, so a peer that has seen later packets may overrule it.
                flags: flow.flags | flag::CLOSED | flag::EXPIRED,
                ..flow
            })
            .collect();
        for slice in closes.chunks(SLICE as usize) {
            flows.merge(pass, slice, 0, Origin::PreviousProcess);
        }
    }

    pub(in crate::engine) fn begin_catch_up(&mut self, flows: &mut FlowTable, pass: &mut Pass<'_>, table: Slots) {
        self.close_forgotten(flows, pass, &table);
        self.catch_up = Some(CatchUp { table, next: 0 });
        for _ in 0..FIRST_SLICES {
            self.continue_catch_up(flows, pass);
        }
    }

    /// Copies the next slice of changes, closes among them. Returns whether there was one.
    pub(in crate::engine) fn continue_catch_up(&mut self, flows: &mut FlowTable, pass: &mut Pass<'_>) -> bool {
        let Some(CatchUp { table, next: first }) = self.catch_up.take() else {
            return false;
        };
        let (next, since) = (first.saturating_add(SLICE), self.imported - MARGIN);
        // Idle flows too: the previous process may have got one from a peer since the first copy.
        let is_wanted = |flow: &Flow| flow.is_open() || (flow.has(flag::CLOSED) && flow.seen >= since);
        import(flows, pass, &table, first..next, |_, flow| is_wanted(flow));
        self.catch_up = (next < table.len()).then_some(CatchUp { table, next });
        true
    }
}

/// Copies the flows without which packets would be dropped, and those that get labels from the previous process.
pub(in crate::engine) fn import_new(flows: &mut FlowTable, pass: &mut Pass<'_>, table: &Slots, since: i64) {
    let is_new = |flow: &Flow| flow.created >= since - MARGIN || flow.is_handed_over();
    import(flows, pass, table, 0..table.len(), |_, flow| {
        flow.is_open() && is_new(flow)
    });
}

fn import(
    flows: &mut FlowTable,
    pass: &mut Pass<'_>,
    table: &Slots,
    slots: Range<u32>,
    mut is_wanted: impl FnMut(u32, &Flow) -> bool,
) {
    for first in slots.step_by(SLICE as usize) {
        let slice = (first..)
            .take(SLICE as usize)
            .map_while(|index| Some((index, table.get(index)?)));
        let used = slice.filter(|(_, slot)| slot.flags.load(Relaxed) & flag::USED != 0);
        let wanted = used.filter_map(|(index, slot)| Some(slot.read()).filter(|flow| is_wanted(index, flow)));
        let wanted = Vec::from_iter(wanted);
        // The peers may not have read these closes from the previous process.
        let closed = wanted.iter().filter(|flow| {
            flow.has(flag::CLOSED) && !flow.has(flag::UNREPLICATED) && flow.carrier == pass.inputs.own()
        });
        closed.for_each(|flow| flows.stream.log.push(flow));
        flows.merge(pass, &wanted, 0, Origin::PreviousProcess);
    }
}
