//! The sweep: looks at the flows that have changed or are due, ends them, reports them to the node and logs them for the peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::orphans::{may_be_probed_by_carrier, may_end_unnoticed};
use super::tracked::{Kind, Tracked, state, tenths};
use crate::abi::{self, Code, FIRST_PORT, FROM_CLIENT, FROM_ENDPOINT, Flow, Operation, flag, mode};
use crate::engine::services::{Service, Services};
use crate::engine::source_choice::SourceChoice;
use crate::engine::{Engine, FlowTable, Inputs, Program, now, number};
use crate::kernel::{DirtySlots, Slot};
use crate::lifetime::{self, FlowSettings, SECOND, Situation, Verdict};
use crate::session::Event;

/// Slots that are swept under one lock.
const SLICE: u32 = 64 * DirtySlots::WORD;
/// An active flow is looked at this often, and an idle one at least at the longer interval.
const ACTIVE_INTERVAL: i64 = SECOND;
const IDLE_INTERVAL: i64 = 60 * SECOND;
/// A packet on another CPU may still use an unlinked slot, but not for this long.
const GRACE: i64 = SECOND / 10;
/// A flow this young when its carrier is lost may not have reached every node.
const YOUNG: i64 = 15 * SECOND;
/// A carrier that has only just fallen silent may have reported nothing of a flow this young.
const UNREPORTED_AGE: i64 = 3 * SECOND;

const ACTIVE: u32 = flag::ACTIVE[FROM_CLIENT] | flag::ACTIVE[FROM_ENDPOINT];

/// One pass over the table.
#[derive(Default)]
pub(crate) struct Sweep {
    next: u32,
    is_full: bool,
    /// The plan's latest generation when the sweep began.
    generation: u64,
    /// By [`Kind`], without free slots.
    counts: [u32; 4],
    census: Option<SlotUsage>,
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

    fn count(&mut self, kind: Kind) {
        if let Some(count) = self.counts.get_mut(kind as usize) {
            *count += 1;
        }
    }
}

impl Engine {
    /// Sweeps the next slice. Returns whether there is more.
    pub(crate) fn sweep(&mut self, sweep: &mut Sweep) -> bool {
        let synchronized = self.synchronized_peers();
        let Some(running) = self.running.as_mut().filter(|_| !self.is_standing_by) else {
            return false;
        };
        if running
            .import
            .continue_catch_up(&mut running.flows, &mut running.program)
        {
            return true;
        }
        let inputs = &self.inputs;
        if sweep.next == 0 {
            sweep.is_full = running.flows.is_full_sweep_due();
            sweep.generation = inputs.services.as_ref().map_or(0, Services::latest_generation);
            (running.flows.needs_full_sweep, running.flows.floods.needs_full_sweep) = (false, false);
            running.flows.floods.begin_counting(&running.program);
            if let Some(census) = &mut sweep.census {
                census.sources = inputs.own_sources().collect();
                let ports = |source| Some((source, inputs.nat_ports(source)?));
                census.listener_sources = inputs.listener_sources().into_iter().filter_map(ports).collect();
            }
        }
        let (used, now) = (running.program.kernel.used_slots(), now());
        let mut operations = Vec::new();
        let end = used.min(sweep.next.saturating_add(SLICE));
        for slot in running.flows.slots_to_read(&running.program, sweep, end, now) {
            running
                .flows
                .sweep_slot(&mut running.program, inputs, slot, now, sweep, &mut operations);
        }
        running.program.operate(&mut operations);
        running.flows.free_unlinked(&running.program, &operations);
        sweep.next = end;
        if end < used {
            return true;
        }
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
        false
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
    /// The slots up to `end` that have changed or are due. The others are counted by their cached [`Kind`].
    fn slots_to_read(&mut self, program: &Program, sweep: &mut Sweep, end: u32, now: i64) -> Vec<u32> {
        let (reads_all, now, mut slots) = (sweep.is_full || sweep.census.is_some(), tenths(now), Vec::new());
        if self.tracked.len() < end as usize {
            self.tracked.resize_with(end as usize, Tracked::default);
        }
        for first in (sweep.next..end).step_by(DirtySlots::WORD as usize) {
            let marks = program.kernel.dirty.take(first);
            for (bit, slot) in (0..DirtySlots::WORD).zip(first..) {
                let is_dirty = marks >> bit & 1 != 0;
                let Some(tracked) = self.tracked.get(slot as usize).filter(|_| slot < end) else {
                    // It has come into use since the slice began.
                    if is_dirty {
                        program.kernel.dirty.mark(slot);
                    }
                    continue;
                };
                let is_due = tracked.kind != Kind::Free && now >= tracked.due;
                if reads_all || is_due || (is_dirty && !tracked.has(state::LINGERING)) {
                    slots.push(slot);
                } else {
                    sweep.count(tracked.kind);
                }
            }
        }
        slots
    }

    fn sweep_slot(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        slot: u32,
        now: i64,
        sweep: &mut Sweep,
        operations: &mut Vec<Operation>,
    ) {
        let Some(cell) = program.kernel.slots.get(slot) else {
            return;
        };
        let tracked = Tracked::of(&mut self.tracked, slot);
        let is_due = tenths(now) >= tracked.due;
        let flags = cell.flags.load(Relaxed);
        if flags & flag::USED == 0 {
            return;
        }
        let kind_of = |is_carried| if is_carried { Kind::Carried } else { Kind::Replica };
        tracked.kind = match tracked.names {
            _ if flags & (flag::CLOSED | flag::UNLINKED) != 0 => Kind::Closed,
            None if tracked.due != 0 && cell.read().is_quic() => {
                kind_of(cell.carrier.load(Relaxed) == number(inputs.config.node))
            }
            None if tracked.due != 0 => Kind::Affinity,
            _ => kind_of(tracked.has(state::OPEN)),
        };
        sweep.count(tracked.kind);
        if let Some(census) = &mut sweep.census {
            census.add(&cell.read());
        }
        if tracked.has(state::FREEING) {
            if is_due {
                self.floods.release(tracked, now - cell.created.load(Relaxed));
                *tracked = Tracked::default();
                self.handovers.remove(slot);
                operations.push(Operation::on(Code::Free, slot));
            }
        } else if is_due
            || sweep.is_full
            || flags & flag::CHANGED != 0
            || (tracked.has(state::QUIET) && flags & ACTIVE != 0)
        {
            self.visit(program, inputs, slot, now, operations);
        }
    }

    /// `REFUSED` for a UDP flow whose client has sent to a lost endpoint in vain, and otherwise 0. A host without power sends no ICMP
    /// error, and neither does this node for a packet that the program has redirected.
    fn refusal_flag(&self, flow: &Flow, flags: u32) -> u32 {
        let is_unanswered = flags & ACTIVE == flag::ACTIVE[FROM_CLIENT] && !flow.is_tcp();
        u32::from(is_unanswered && self.lost_endpoints.contains(&flow.mapping.reply.source())) * flag::REFUSED
    }

    /// Brings everything that follows from a flow up to date, and sets when it is due next.
    pub(in crate::engine) fn visit(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        slot: u32,
        now: i64,
        operations: &mut Vec<Operation>,
    ) {
        let Some(cell) = program.kernel.slots.get(slot) else {
            return;
        };
        let before = cell.flags.fetch_and(!(ACTIVE | flag::CHANGED), Relaxed);
        let (mut flow, own) = (cell.read(), number(inputs.config.node));
        self.stream.log.remember_close(now, &flow);
        let tracked = Tracked::of(&mut self.tracked, slot);
        if flow.flags & (flag::CLOSED | flag::UNLINKED) == flag::CLOSED && tracked.is_settled(&flow) {
            // Most visits are of this kind, and need nothing from the plan.
            self.takeovers.remove(slot);
            let end = lifetime::end_of_linger(&flow, tracked.reported_at().unwrap_or(flow.seen), self.is_nearly_full);
            return linger(tracked, slot, end, now, operations);
        }
        // The visit may change the cached `Kind`, so the next sweep must recompute it.
        program.kernel.dirty.mark(slot);
        let is_live = !flow.has(flag::CLOSED | flag::UNLINKED);
        let takes_over =
            is_live && flow.carrier != own && (before & flag::ACTIVE[FROM_CLIENT] != 0 || inputs.adopts(&flow));
        if takes_over {
            self.take_over(inputs, (slot, cell), &mut flow, before, now);
        }
        self.takeovers.observe(slot, &flow, before, now);
        let is_verified = is_live && verify_handshake(inputs, slot, &mut flow, now, operations);
        let is_session = !flow.is_affinity_entry() && !flow.is_quic();
        let service = self.handovers.service(inputs, &flow).filter(|_| is_session);
        inputs.mark_leased(cell, &mut flow, service);
        let is_carrier = flow.carrier == own && !flow.has(flag::CLOSED);
        let is_promoted = is_live && promote(cell, &mut flow);
        cell.flags.fetch_or(self.refusal_flag(&flow, before), Relaxed);
        if flow.is_affinity_entry() {
            let is_new = Tracked::of(&mut self.tracked, slot).due == 0;
            self.affinity_pins.update(inputs, (slot, cell), &mut flow, is_new);
        } else if flow.is_quic() {
            program.ensure_hop(&flow);
        } else {
            self.account(program, slot, &flow, service, is_carrier, operations);
            if let Some(event) = datagram_outcome(&flow, before).filter(|_| is_carrier) {
                self.report(slot, &flow, service, event);
            }
        }
        if flow.is_handed_over() {
            (self.handovers).update_permits(inputs, &flow, service.filter(|_| is_carrier && is_live), is_carrier);
        }
        if flow.has(flag::UNLINKED) {
            self.close_replaced(program, inputs, slot, &flow, before & ACTIVE != 0, operations);
            return self.free_soon(slot, now);
        }
        let terms = inputs.terms_of_visit(&flow, before, service);
        let situation = self.situation(slot, now, is_carrier);
        match lifetime::judge(&flow, &terms, &situation) {
            Verdict::Forget => operations.push(Operation::on(Code::Unlink, slot)),
            Verdict::Close(reason) => self.close(program, inputs, slot, &flow, reason, operations),
            Verdict::Keep(mut due) => {
                let tracked = Tracked::of(&mut self.tracked, slot);
                let is_active = before & ACTIVE != 0;
                tracked.set(state::QUIET, !is_active);
                self.orphans.check_half_closed(slot, &flow, tracked, now, is_carrier);
                tracked.state |= if is_active && is_live { state::UNREPORTED } else { 0 };
                let is_orphan = is_live && now < flow.created + YOUNG && inputs.is_lost(flow.carrier);
                let relays = is_orphan && tracked.set(state::RELAYED, true);
                let has_changed = is_active && is_live && before & flag::CHANGED != 0;
                let is_urgent = takes_over || relays || has_changed || is_verified || is_promoted;
                due = due.min(program.retransmit_syn(&flow, now));
                due = due.min(self.replicate(slot, &flow, &terms, &situation, is_urgent));
                if is_carrier && flow.has(flag::STICKY) {
                    due = due.min(now + refresh_affinity(slot, service, operations));
                }
                Tracked::of(&mut self.tracked, slot).due =
                    tenths(due.min(now + if is_active { ACTIVE_INTERVAL } else { IDLE_INTERVAL })) + 1;
            }
        }
    }

    /// `before` has the flow's flags since the last visit.
    fn take_over(&mut self, inputs: &Inputs, (slot, cell): (u32, &Slot), flow: &mut Flow, before: u32, now: i64) {
        let has_restarted = inputs.has_just_restarted(flow.carrier, now);
        // A short connection may have begun and ended since the carrier's last report.
        let is_new = now < flow.created + UNREPORTED_AGE;
        let is_reported = inputs.has_answered_lately(flow.carrier, now) && !has_restarted && !is_new;
        let is_in_doubt = flow.has(flag::HALF_OPEN) || may_be_probed_by_carrier(flow, before);
        if may_end_unnoticed(flow) && (is_in_doubt || !is_reported || inputs.may_have_missed_close(flow)) {
            let is_carrier_alive = inputs.is_heard(flow.carrier) && !has_restarted;
            self.orphans.add(slot, flow, now, is_carrier_alive);
        }
        self.takeovers.add(slot, flow, now);
        (flow.carrier, flow.term) = (number(inputs.config.node), flow.term.saturating_add(1));
        cell.carrier.store(flow.carrier, Relaxed);
        cell.term.store(flow.term, Relaxed);
    }

    fn situation(&mut self, slot: u32, now: i64, is_carrier: bool) -> Situation {
        let (is_nearly_full, is_under_pressure) = self.floods.state(Tracked::of(&mut self.tracked, slot).listener);
        Situation {
            now,
            is_carrier,
            is_table_nearly_full: self.is_nearly_full,
            is_half_open_budget_low: is_nearly_full,
            is_under_pressure,
        }
    }

    /// Logs a flow for the peers if they need to hear of it. Returns when that is due next.
    fn replicate(
        &mut self,
        slot: u32,
        flow: &Flow,
        terms: &FlowSettings,
        situation: &Situation,
        is_urgent: bool,
    ) -> i64 {
        if flow.has(flag::UNREPLICATED) {
            return i64::MAX;
        }
        let tracked = Tracked::of(&mut self.tracked, slot);
        // The carrier decides on the idle timeout, so it must hear of other nodes' packets soon.
        let interval = terms
            .report_interval()
            .min(if situation.is_carrier { i64::MAX } else { SECOND / 2 });
        let due = i64::from(tracked.reported) * (SECOND / 10) + interval;
        if is_urgent || (tracked.has(state::UNREPORTED) && (tracked.reported == 0 || situation.now >= due)) {
            tracked.reported = tenths(situation.now);
            tracked.set(state::UNREPORTED, false);
            self.stream.log.push(situation.now, *flow);
        }
        if tracked.has(state::UNREPORTED) { due } else { i64::MAX }
    }

    /// Tells the node of a session's start, its bytes, and of takeovers.
    fn account(
        &mut self,
        program: &mut Program,
        slot: u32,
        flow: &Flow,
        service: Option<&Service>,
        is_carrier: bool,
        operations: &mut Vec<Operation>,
    ) {
        let (tracked, endpoint) = (Tracked::of(&mut self.tracked, slot), flow.mapping.reply.source());
        let ids = &program.listener_ids;
        self.floods
            .count(tracked, flow, || ids.get(&service?.names.listener).copied());
        // A replica may arrive before the plan that has its listener.
        if tracked.names.is_none() || (service.is_some() && !tracked.has(state::OPEN)) {
            tracked.names = Some(service.map_or_else(
                || Arc::new(self.handovers.names(flow)),
                |service| Arc::clone(&service.names),
            ));
            let in_pool = service.and_then(|service| service.pool.as_ref()?.address(service.entry(endpoint)?));
            tracked.endpoint_port = in_pool.unwrap_or(endpoint).port();
        }
        let is_new = flow.term == 0 && !tracked.has(state::IMPORTED) && !flow.is_handed_over();
        let bytes = [FROM_CLIENT, FROM_ENDPOINT]
            .map(|direction| flow.bytes[direction].saturating_sub(tracked.accounted[direction]));
        tracked.accounted =
            [FROM_CLIENT, FROM_ENDPOINT].map(|direction| tracked.accounted[direction] + bytes[direction]);
        self.orphans.note_bytes(slot, flow, bytes[FROM_CLIENT]);
        let is_open = is_carrier && !flow.has(flag::HALF_OPEN);
        if is_open && self.set_open(slot, true) {
            self.report(slot, flow, service, if is_new { Event::Opened } else { Event::Resumed });
            if !is_new {
                operations.push(Operation::on(Code::Adopt, slot));
            } else if flow.is_tcp() {
                self.report(slot, flow, service, Event::Connected(program.connect_time(slot, flow)));
            }
        }
        if bytes != [0; 2]
            && let Some(report) = self.report(slot, flow, service, Event::Transferred(bytes))
        {
            report.measurements = program.take_measurements(slot, flow);
        }
        if !is_carrier && self.set_open(slot, false) {
            self.report(slot, flow, service, Event::Released);
        }
        program.ensure_hop(flow);
    }

    /// Returns whether that changes it.
    pub(in crate::engine) fn set_open(&mut self, slot: u32, is_open: bool) -> bool {
        let has_changed = Tracked::of(&mut self.tracked, slot).set(state::OPEN, is_open);
        self.carried = self
            .carried
            .saturating_add_signed(i64::from(has_changed) * if is_open { 1 } else { -1 });
        has_changed
    }

    /// Schedules the freeing of closed flows that were just unlinked, without another visit.
    fn free_unlinked(&mut self, program: &Program, done: &[Operation]) {
        let now = now();
        for operation in done.iter().filter(|operation| operation.code == Code::Unlink as u32) {
            let flow = program.kernel.slots.get(operation.slot).map(Slot::read);
            if flow.is_some_and(|flow| {
                flow.has(flag::CLOSED) && Tracked::of(&mut self.tracked, operation.slot).is_settled(&flow)
            }) {
                self.free_soon(operation.slot, now);
            }
        }
    }

    fn free_soon(&mut self, slot: u32, now: i64) {
        let tracked = Tracked::of(&mut self.tracked, slot);
        tracked.state |= state::FREEING;
        tracked.due = tenths(now + GRACE) + 1;
    }
}

/// Renews the affinity entry of a flow's client. Returns how soon that is due again.
fn refresh_affinity(slot: u32, service: Option<&Service>, operations: &mut Vec<Operation>) -> i64 {
    operations.push(Operation::on(Code::RefreshAffinity, slot));
    i64::from(service.map_or(u32::MAX, Service::affinity_seconds).max(1)) * SECOND / 4
}

/// The passive health event of a changed UDP flow: a refusal, or a reply through another node.
fn datagram_outcome(flow: &Flow, before: u32) -> Option<Event> {
    match before & flag::CHANGED != 0 && !flow.is_tcp() {
        true if flow.has(flag::REFUSED) => Some(Event::Unreachable),
        true if flow.packets[FROM_ENDPOINT] > 0 && !flow.has(flag::SEEN[FROM_ENDPOINT]) => Some(Event::Answered),
        true | false => None,
    }
}

fn linger(tracked: &mut Tracked, slot: u32, end: i64, now: i64, operations: &mut Vec<Operation>) {
    if now >= end {
        operations.push(Operation::on(Code::Unlink, slot));
    }
    tracked.state |= state::LINGERING;
    tracked.kind = Kind::Closed;
    tracked.due = tenths(end) + 1;
}

/// Starts to replicate a flow that was created under pressure, once its client has proved real. Returns whether it did.
fn promote(cell: &Slot, flow: &mut Flow) -> bool {
    // An endpoint answers a spoofed datagram too.
    let is_real = flow.has(flag::UNREPLICATED) && flow.is_assured() && flow.packets[FROM_CLIENT] > 1;
    if is_real {
        flow.flags &= !flag::UNREPLICATED;
        cell.flags.fetch_and(!flag::UNREPLICATED, Relaxed);
    }
    is_real
}

/// Completes a handshake whose SYN-ACK has passed another node. Returns whether it did.
fn verify_handshake(inputs: &Inputs, slot: u32, flow: &mut Flow, now: i64, operations: &mut Vec<Operation>) -> bool {
    let may_miss_replies = || {
        let source = flow.mapping.reply.destination().ip();
        // With a preserved client address, replies may pass any node.
        if source == flow.mapping.client.source().ip() {
            return inputs.cluster.peers.keys().any(|node| inputs.is_lost(number(*node)));
        }
        let has_holder = inputs.cluster.held.contains(&source) || inputs.holders(source).next().is_some();
        !has_holder || inputs.holders(source).any(|node| inputs.is_lost(node))
    };
    let is_complete = lifetime::completes_handshake(flow, now, may_miss_replies);
    if is_complete {
        flow.flags &= !(flag::HALF_OPEN | flag::UNVERIFIED_ACK);
        operations.push(Operation::on(Code::Establish, slot));
    }
    is_complete
}
