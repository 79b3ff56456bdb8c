//! Gives events to a flow's [`Life`](crate::lifecycle::Life), and carries out its commands.

use std::sync::atomic::Ordering::Relaxed;

use super::tracked::Tracked;
use crate::abi::{self, FROM_CLIENT, FROM_ENDPOINT, Flow, Operation, TCP_ACK, flag};
use crate::engine::services::Service;
use crate::engine::{FlowTable, Inputs, Program, now};
use crate::lifecycle::{Command, Event, Reset};
use crate::session;

/// Timers that one tick handles, which bounds the probes. The others wait.
const TIMERS_AT_ONCE: usize = 512;

/// The context of several events. Dropping it runs the operations that are left.
pub(in crate::engine) struct Pass<'a> {
    pub(in crate::engine) program: &'a mut Program,
    pub(in crate::engine) inputs: &'a Inputs,
    pub(in crate::engine) now: i64,
    pub(in crate::engine) operations: Vec<Operation>,
}

impl<'a> Pass<'a> {
    pub(in crate::engine) fn new(program: &'a mut Program, inputs: &'a Inputs) -> Pass<'a> {
        Pass {
            program,
            inputs,
            now: now(),
            operations: Vec::new(),
        }
    }

    pub(in crate::engine) fn read(&self, slot: u32) -> Option<Flow> {
        let flow = self.program.kernel.slots.get(slot)?.read();
        flow.has(flag::USED).then_some(flow)
    }

    /// Runs the operations so far, and returns them with their results.
    pub(in crate::engine) fn flush(&mut self) -> Vec<Operation> {
        let mut operations = std::mem::take(&mut self.operations);
        self.program.operate(&mut operations);
        operations
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

impl FlowTable {
    /// `before` is the flow as it was just read from the slot. Returns it as it is afterwards.
    pub(super) fn step(
        &mut self,
        pass: &mut Pass<'_>,
        (slot, before): (u32, &Flow),
        service: Option<&Service>,
        event: Event<'_>,
    ) -> Flow {
        let (mut flow, mut commands) = (*before, std::mem::take(&mut self.commands));
        (Tracked::of(&mut self.tracked, slot).life).step(&mut flow, event, pass.now, pass.inputs, &mut commands);
        if let Some(cell) = pass.program.kernel.slots.get(slot) {
            cell.write_changes(before, &flow);
        }
        if flow.has(flag::CHANGED) {
            pass.program.kernel.dirty.mark(slot);
        }
        self.has_step_reported = false;
        for command in commands.drain(..) {
            self.execute(pass, (slot, &flow), service, command);
        }
        self.commands = commands;
        flow
    }

    fn execute(
        &mut self,
        pass: &mut Pass<'_>,
        (slot, flow): (u32, &Flow),
        service: Option<&Service>,
        command: Command,
    ) {
        let program = &mut *pass.program;
        match command {
            Command::Publish => self.stream.log.push(flow),
            Command::Operate(code) => pass.operations.push(Operation::on(code, slot)),
            Command::Report(event) => self.report_event(pass, (slot, flow), service, event),
            Command::NoteTakeover => self.takeovers.add(slot, flow, pass.now),
            Command::StartLinger => {
                if let Some(cell) = program.kernel.slots.get(slot) {
                    cell.seen.store(pass.now, Relaxed);
                }
            }
            Command::ResetBothSides => {
                if !self.idle_closes.has_sent_fin(slot, flow) {
                    program.reset_client(flow);
                }
                program.reset_endpoint(flow);
            }
            Command::Probe => program.probe_client(flow),
            Command::SetTimer(due) => _ = self.timers.insert((due, slot)),
            Command::Log(end) => self.log_end(pass, (slot, flow), service, end),
        }
    }

    fn report_event(
        &mut self,
        pass: &Pass<'_>,
        (slot, flow): (u32, &Flow),
        service: Option<&Service>,
        mut event: session::Event,
    ) {
        let program = &*pass.program;
        match &mut event {
            session::Event::Opened | session::Event::Resumed => self.carried += 1,
            session::Event::Released => self.carried = self.carried.saturating_sub(1),
            session::Event::Connected(time) => *time = program.connect_time(slot, flow),
            _ => {}
        }
        let takes_samples = self.turnover.takes_samples(flow.mapping.id);
        if let Some(report) = self.report((slot, flow), service, event, pass.now)
            && matches!(event, session::Event::Transferred(_))
        {
            report.measurements = program.take_measurements(slot, flow, takes_samples);
        }
    }

    /// Gives an event to the flow in a slot, if there is one.
    pub(in crate::engine) fn notify(&mut self, pass: &mut Pass<'_>, slot: u32, event: Event<'_>) {
        if let Some(flow) = pass.read(slot) {
            let service = self.handovers.service(pass.inputs, &flow).filter(|_| flow.is_session());
            if self.step(pass, (slot, &flow), service, event).has(flag::CLOSED) {
                self.takeovers.remove(slot);
            }
        }
    }

    pub(in crate::engine) fn run_timers(&mut self, pass: &mut Pass<'_>) {
        for _ in 0..TIMERS_AT_ONCE {
            let Some(&(_, slot)) = self.timers.first().filter(|(due, _)| *due <= pass.now) else {
                return;
            };
            self.timers.pop_first();
            self.notify(pass, slot, Event::Timer);
        }
    }

    pub(in crate::engine) fn note_unverified_reset(&mut self, pass: &mut Pass<'_>, event: &abi::Event) {
        let is_of = |tuple: &abi::Tuple| {
            (tuple.source(), tuple.destination()) == (event.tuple.source(), event.tuple.destination())
        };
        let direction = match pass.read(event.value) {
            Some(flow) if is_of(&flow.mapping.client) => FROM_CLIENT,
            Some(flow) if is_of(&flow.mapping.reply) => FROM_ENDPOINT,
            Some(_) | None => return,
        };
        let reset = Reset {
            direction,
            sequence: event.sequence,
            has_ack: event.tcp_flags & TCP_ACK != 0,
        };
        self.notify(pass, event.value, Event::Reset(reset));
    }
}
