//! A visit of one flow: gathers what its life needs from the plan, and updates the parts of the engine that follow it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Pass;
use super::tracked::{Kind, Tracked};
use crate::abi::{Code, FROM_CLIENT, Flow, Operation, flag};
use crate::engine::services::Service;
use crate::engine::{FlowTable, Program, number};
use crate::lifecycle::Event;
use crate::lifetime::{SECOND, Situation};

impl FlowTable {
    pub(in crate::engine) fn visit(&mut self, pass: &mut Pass<'_>, slot: u32) {
        if Tracked::of(&mut self.tracked, slot).life.is_unlinked() {
            return;
        }
        self.merge_if_replaced(pass, slot);
        let Some(cell) = pass.program.kernel.slots.get(slot) else {
            return;
        };
        let before = cell.flags.fetch_and(!(flag::ANY_ACTIVE | flag::CHANGED), Relaxed);
        let (mut flow, inputs) = (cell.read(), pass.inputs);
        self.stream.log.remember_close(pass.now, &flow);
        let tracked = Tracked::of(&mut self.tracked, slot);
        if !flow.has(flag::UNLINKED) && tracked.life.is_over(&flow) {
            // Most visits are of this kind, and need nothing from the plan.
            let longest = self.longest_linger;
            tracked.kind = Kind::Closed;
            // A replica may have learned of the handshake together with the close.
            self.floods.count(tracked, &flow, || None);
            self.takeovers.remove(slot);
            self.step(pass, (slot, &flow), None, Event::Linger { longest });
            return;
        }
        // The visit may change the cached `Kind`, so the next sweep must recompute it.
        pass.program.kernel.dirty.mark(slot);
        let is_new = !tracked.life.was_visited();
        let service = self.handovers.service(inputs, &flow).filter(|_| flow.is_session());
        inputs.mark_leased(cell, &mut flow, service);
        if self.is_sent_in_vain(&flow, before) {
            cell.flags.fetch_or(flag::REFUSED, Relaxed);
        }
        if flow.is_affinity_entry() {
            self.affinity_pins.update(inputs, (slot, cell), &mut flow, is_new);
        } else {
            pass.program.ensure_hop(&flow);
        }
        if flow.is_session() {
            self.name(slot, &flow, service);
            self.count_share(pass.program, slot, &flow, service);
        }
        let (settings, situation) = (
            &inputs.terms_of_visit(&flow, before, service),
            &self.situation(slot, pass.now),
        );
        let after = self.step(
            pass,
            (slot, &flow),
            service,
            Event::Visit {
                before,
                settings,
                situation,
            },
        );
        self.takeovers.observe(
            slot,
            &Flow {
                flags: flow.flags,
                ..after
            },
            before,
            pass.now,
        );
        self.follow_visit(pass, slot, [&flow, &after], service);
        // No more bytes can follow two FINs, so the linger begins while the slot is still in the cache.
        let has_both_fins = flag::FIN.iter().all(|fin| after.has(*fin));
        if has_both_fins && after.has(flag::CLOSED) && !flow.has(flag::CLOSED | flag::UNLINKED) {
            self.visit(pass, slot);
        }
    }

    fn merge_if_replaced(&mut self, pass: &mut Pass<'_>, slot: u32) {
        let cell = pass.program.kernel.slots.get(slot);
        if let Some(cell) =
            cell.filter(|cell| cell.flags.load(Relaxed) & (flag::UNLINKED | flag::CLOSED) == flag::UNLINKED)
        {
            for remote in self.replaced.take(cell.read().mapping.id) {
                self.update(pass, slot, &remote);
            }
        }
    }

    fn follow_visit(&mut self, pass: &mut Pass<'_>, slot: u32, [before, flow]: [&Flow; 2], service: Option<&Service>) {
        let inputs = pass.inputs;
        let is_carrier = flow.carrier == number(inputs.config.node) && !flow.has(flag::CLOSED);
        if flow.is_handed_over() {
            (self.handovers).update_permits(
                inputs,
                flow,
                service.filter(|_| is_carrier && flow.is_open()),
                is_carrier,
            );
        }
        if !flow.is_open() {
            Tracked::of(&mut self.tracked, slot).kind = Kind::Closed;
            return self.takeovers.remove(slot);
        }
        if flow.is_session() && before.is_assured() != flow.is_assured() {
            self.count_share(pass.program, slot, flow, service);
        }
        if let Some(cell) = pass
            .program
            .kernel
            .slots
            .get(slot)
            .filter(|_| flow.is_affinity_entry() && before.carrier != flow.carrier)
        {
            self.affinity_pins.update(inputs, (slot, cell), &mut { *flow }, false);
        }
        let life = &mut Tracked::of(&mut self.tracked, slot).life;
        life.visit_by(pass.program.retransmit_syn(flow, pass.now));
        if is_carrier && flow.has(flag::STICKY) {
            pass.operations.push(Operation::on(Code::RefreshAffinity, slot));
            life.visit_by(
                pass.now + i64::from(service.map_or(u32::MAX, Service::affinity_seconds).max(1)) * SECOND / 4,
            );
        }
    }

    /// Whether the client of a UDP flow has sent to a lost endpoint. A host without power sends no ICMP error, and neither does this node
    /// for a packet that the program has redirected.
    fn is_sent_in_vain(&self, flow: &Flow, before: u32) -> bool {
        let is_unanswered = before & flag::ANY_ACTIVE == flag::ACTIVE[FROM_CLIENT] && !flow.is_tcp();
        is_unanswered && self.lost_endpoints.contains(&flow.mapping.reply.source())
    }

    /// A session keeps its names while it is listed. A replica may arrive before the plan that has its listener.
    fn name(&mut self, slot: u32, flow: &Flow, service: Option<&Service>) {
        let (tracked, endpoint) = (Tracked::of(&mut self.tracked, slot), flow.mapping.reply.source());
        if tracked.names.is_none() || (service.is_some() && !tracked.life.is_listed()) {
            tracked.names = Some(service.map_or_else(
                || Arc::new(self.handovers.names(flow)),
                |service| Arc::clone(&service.names),
            ));
            let in_pool = service.and_then(|service| service.pool.as_ref()?.address(service.entry(endpoint)?));
            tracked.endpoint_port = in_pool.unwrap_or(endpoint).port();
        }
    }

    fn count_share(&mut self, program: &Program, slot: u32, flow: &Flow, service: Option<&Service>) {
        let listener = || program.listener_ids.get(&service?.names.listener).copied();
        self.floods.count(Tracked::of(&mut self.tracked, slot), flow, listener);
    }

    fn situation(&mut self, slot: u32, now: i64) -> Situation {
        let (is_nearly_full, is_under_pressure) = self.floods.state(Tracked::of(&mut self.tracked, slot).listener);
        Situation {
            now,
            is_table_nearly_full: self.is_nearly_full,
            longest_linger: self.longest_linger,
            is_half_open_budget_low: is_nearly_full,
            is_under_pressure,
            ..Situation::default()
        }
    }
}
