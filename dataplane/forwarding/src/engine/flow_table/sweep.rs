//! The sweep: visits the flows that have changed or are due, frees slots, and counts them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;

use super::Pass;
use super::tracked::{Kind, Tracked};
use crate::abi::{self, Code, FIRST_PORT, Flow, Operation, flag, mode};
use crate::engine::services::Services;
use crate::engine::source_choice::SourceChoice;
use crate::engine::{Engine, FlowTable, Program, now, number};
use crate::kernel::DirtySlots;
use crate::lifecycle::{Life, tenths};
use crate::turnover::Swept;

/// Slots that are swept under one lock. A slice ends early once it has so many to read that their reports would not fit into the cache.
const SLICE: u32 = 64 * DirtySlots::WORD;
const READ_AT_ONCE: usize = 1024;

/// Slots whose cache misses overlap. The atomic operations of a visit would otherwise wait for each in turn.
const PREFETCHED: usize = 32;

/// One pass over the table.
#[derive(Default)]
pub(crate) struct Sweep {
    next: u32,
    /// The slots that had been used when it began. The flows in later ones would count twice toward their listeners' shares.
    end: u32,
    is_full: bool,
    /// The plan's latest generation when the sweep began.
    generation: u64,
    /// By [`Kind`], without free slots.
    counts: [u32; 4],
    census: Option<SlotUsage>,
    results: Swept,
    /// The flows that have lingered since this time in tenths make room.
    lingered_since: Option<u32>,
}

/// Usage figures that need a scan of every flow.
#[derive(Default)]
struct SlotUsage {
    /// The listener addresses that are sources too, with this node's ports; and the share of those in use toward each endpoint.
    listener_sources: BTreeMap<IpAddr, abi::PortSpan>,
    listener_shares: BTreeMap<(IpAddr, u8, SocketAddr), f64>,
    endpoints: BTreeSet<IpAddr>,
    sources: BTreeSet<IpAddr>,
    /// Ports of `sources` in use, by protocol and endpoint.
    ports: BTreeMap<(u8, SocketAddr), u32>,
}

impl Sweep {
    pub(crate) fn new(takes_census: bool) -> Sweep {
        Sweep {
            census: takes_census.then(SlotUsage::default),
            ..Sweep::default()
        }
    }

    /// The number of slots swept so far.
    pub(crate) fn slots(&self) -> u32 {
        self.next
    }

    #[inline]
    fn is_due(&self, life: &Life, now: u32) -> bool {
        life.is_due(now) || self.lingered_since.is_some_and(|time| life.has_lingered_since(time))
    }

    fn count(&mut self, kind: Kind) {
        if let Some(count) = self.counts.get_mut(kind as usize) {
            *count += 1;
        }
    }
}

impl Engine {
    /// Sweeps the next slice. Returns whether there is more.
    pub(crate) fn sweep(&mut self, sweep: &mut Sweep) -> bool {
        let Some(running) = self.running.as_mut().filter(|_| !self.is_standing_by) else {
            return false;
        };
        let inputs = &self.inputs;
        if (running.import).continue_catch_up(&mut running.flows, &mut Pass::new(&mut running.program, inputs)) {
            return true;
        }
        if sweep.next == 0 {
            sweep.is_full = running.flows.is_full_sweep_due();
            (sweep.results.began, sweep.results.has_read_all) = (now(), sweep.is_full || sweep.census.is_some());
            sweep.lingered_since = (running.flows.longest_linger).map(|longest| tenths(sweep.results.began - longest));
            sweep.generation = inputs.services.as_ref().map_or(0, Services::latest_generation);
            (running.flows.needs_full_sweep, running.flows.floods.needs_full_sweep) = (false, false);
            running.flows.floods.begin_counting(&running.program);
            sweep.end = running.program.kernel.used_slots();
            if let Some(census) = &mut sweep.census {
                census.sources = inputs.own_sources().collect();
                let ports = |source| Some((source, inputs.nat_ports(source)?));
                census.listener_sources = inputs.listener_sources().into_iter().filter_map(ports).collect();
            }
        }
        let mut pass = Pass::new(&mut running.program, inputs);
        for slots in (running.flows.slots_to_read(pass.program, sweep, pass.now)).chunks(PREFETCHED) {
            slots.iter().for_each(|slot| pass.program.kernel.prefetch(*slot));
            for slot in slots {
                running.flows.sweep_slot(&mut pass, *slot, sweep);
            }
        }
        running.flows.free_unlinked(&mut pass);
        drop(pass);
        if sweep.next < sweep.end {
            return true;
        }
        self.finish_sweep(sweep);
        false
    }

    fn finish_sweep(&mut self, sweep: &mut Sweep) {
        let synchronized = self.synchronized_peers();
        let (Some(running), inputs) = (&mut self.running, &self.inputs) else {
            return;
        };
        running.flows.affinity_pins.scanned = sweep.generation;
        let (capacity, half_open) = (
            running.program.kernel.slots.len(),
            running.program.kernel.state().half_open,
        );
        let occupied = sweep.counts.iter().sum();
        running.flows.occupied = occupied;
        let is_nearly_full = u64::from(occupied) * 4 > u64::from(capacity) * 3;
        running.flows.needs_full_sweep |=
            std::mem::replace(&mut running.flows.is_nearly_full, is_nearly_full) != is_nearly_full;
        let (turnover, open) = (
            &mut running.flows.turnover,
            occupied - sweep.counts[Kind::Closed as usize],
        );
        turnover.note(Swept {
            ended: now(),
            ..sweep.results
        });
        running.flows.longest_linger = turnover.longest_linger(capacity, open, is_nearly_full);
        running
            .flows
            .floods
            .end_counting(&mut running.program, inputs, occupied);
        self.metrics.flooded.set(running.flows.floods.under_pressure() as f64);
        self.metrics.follow(|counter| running.program.kernel.counter(counter));
        self.metrics.limit.set(if running.has_table() { capacity } else { 0 });
        self.metrics.half_open.set(half_open as f64);
        self.metrics.synchronized.set(synchronized as f64);
        (self.metrics.flows.iter().zip(sweep.counts)).for_each(|(gauge, count)| gauge.set(count));
        if let Some(census) = sweep.census.take() {
            running.flows.reports.shrink_to_fit();
            self.metrics.ports_used.set(census.fullest(&running.program.sources));
            running.forget_routes(inputs, census.endpoints, sweep.is_full);
        }
    }
}

impl SlotUsage {
    fn fullest(&self, choice: &SourceChoice) -> f64 {
        let shares = self.ports.iter().map(|((_, endpoint), used)| {
            f64::from(*used) / (choice.of(endpoint.ip()).len().max(1) as f64 * f64::from(65_536 - FIRST_PORT))
        });
        shares.chain(self.listener_shares.values().copied()).fold(0.0, f64::max)
    }

    fn add(&mut self, flow: &Flow) {
        let reply = &flow.mapping.reply;
        self.endpoints.insert(reply.source().ip());
        if flow.mapping.mode == mode::NAT && self.sources.contains(&reply.destination().ip()) {
            *self.ports.entry((reply.protocol, reply.source())).or_default() += 1;
        }
        let source = reply.destination();
        if let Some(ports) = self
            .listener_sources
            .get(&source.ip())
            .filter(|_| flow.mapping.mode == mode::NAT)
            && u32::from(source.port()).wrapping_sub(ports.first) < ports.count
        {
            *self
                .listener_shares
                .entry((source.ip(), reply.protocol, reply.source()))
                .or_default() += 1.0 / f64::from(ports.count);
        }
    }
}

impl FlowTable {
    /// Advances the sweep by a slice, and returns its slots that have changed or are due. The others are counted by their cached [`Kind`].
    fn slots_to_read(&mut self, program: &Program, sweep: &mut Sweep, now: i64) -> Vec<u32> {
        let end = sweep.end.min(sweep.next.saturating_add(SLICE));
        let (reads_all, now, mut slots) = (sweep.is_full || sweep.census.is_some(), tenths(now), Vec::new());
        if self.tracked.len() < end as usize {
            self.tracked.resize_with(end as usize, Tracked::default);
        }
        while sweep.next < end && slots.len() < READ_AT_ONCE {
            let first = sweep.next;
            sweep.next = end.min(first + DirtySlots::WORD);
            let marks = program.kernel.dirty.take(first);
            for (bit, slot) in (0..DirtySlots::WORD).zip(first..) {
                let is_dirty = marks >> bit & 1 != 0;
                let Some(tracked) = self.tracked.get(slot as usize).filter(|_| slot < end) else {
                    // It has come into use since the sweep began.
                    if is_dirty {
                        program.kernel.dirty.mark(slot);
                    }
                    continue;
                };
                let is_due = tracked.kind != Kind::Free && sweep.is_due(&tracked.life, now);
                let is_waiting = tracked.life.is_lingering() || tracked.life.is_unlinked();
                if reads_all || is_due || (is_dirty && !is_waiting) {
                    slots.push(slot);
                } else {
                    sweep.count(tracked.kind);
                }
            }
        }
        slots
    }

    fn sweep_slot(&mut self, pass: &mut Pass<'_>, slot: u32, sweep: &mut Sweep) {
        let Some(cell) = pass.program.kernel.slots.get(slot) else {
            return;
        };
        let tracked = Tracked::of(&mut self.tracked, slot);
        let is_due = sweep.is_due(&tracked.life, tenths(pass.now));
        let flags = cell.flags.load(Relaxed);
        if flags & flag::USED == 0 {
            return;
        }
        if tracked.kind == Kind::Free {
            sweep.results.new_flows += 1;
            sweep.results.new_connections += u32::from(cell.read().is_tcp());
        }
        let kind_of = |is_carried| if is_carried { Kind::Carried } else { Kind::Replica };
        tracked.kind = match tracked.names {
            _ if flags & (flag::CLOSED | flag::UNLINKED) != 0 => Kind::Closed,
            None if tracked.life.was_visited() && cell.read().is_quic() => {
                kind_of(cell.carrier.load(Relaxed) == number(pass.inputs.config.node))
            }
            None if tracked.life.was_visited() => Kind::Affinity,
            _ => kind_of(tracked.life.is_listed()),
        };
        sweep.count(tracked.kind);
        if let Some(census) = &mut sweep.census {
            census.add(&cell.read());
        }
        if tracked.life.is_unlinked() {
            if is_due {
                self.floods.release(tracked, pass.now - cell.created.load(Relaxed));
                *tracked = Tracked::default();
                self.handovers.remove(slot);
                pass.operations.push(Operation::on(Code::Free, slot));
            }
        } else if is_due || sweep.is_full || tracked.life.is_woken_by(flags) {
            self.visit(pass, slot);
        }
    }

    /// Schedules the freeing of closed flows that were just unlinked, without another visit.
    fn free_unlinked(&mut self, pass: &mut Pass<'_>) {
        let (done, now) = (pass.flush(), now());
        for operation in done.iter().filter(|operation| operation.code == Code::Unlink as u32) {
            if let Some(flow) = pass.read(operation.slot) {
                let life = &mut Tracked::of(&mut self.tracked, operation.slot).life;
                if life.is_over(&flow) {
                    life.free_soon(now);
                }
            }
        }
    }
}
