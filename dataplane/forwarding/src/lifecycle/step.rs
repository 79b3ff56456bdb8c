//! The handling of one event: what all stages need for it, and the dispatch and the claims of an open flow.

use super::stage::{Open, OpenOutcome};
use super::{Command, Event, Peers, new_bytes, next_tenth, tenths};
use crate::abi::{Code, Flow, flag};
use crate::session;
use crate::term::Intent;

/// `S` is the state of the flow's stage, so each handler exists only for the stage to which it applies.
pub(super) struct Step<'a, S, P> {
    pub(super) state: &'a mut S,
    pub(super) accounted: &'a mut [u64; 2],
    pub(super) flow: &'a mut Flow,
    pub(super) now: i64,
    pub(super) peers: &'a P,
    commands: &'a mut Vec<Command>,
    /// The peers get the flow as it is after the step, so once is enough.
    has_published: bool,
}

impl<'a, S, P: Peers> Step<'a, S, P> {
    pub(super) fn new(
        state: &'a mut S,
        accounted: &'a mut [u64; 2],
        flow: &'a mut Flow,
        now: i64,
        peers: &'a P,
        commands: &'a mut Vec<Command>,
    ) -> Self {
        Step {
            state,
            accounted,
            flow,
            now,
            peers,
            commands,
            has_published: false,
        }
    }

    pub(super) fn emit(&mut self, command: Command) {
        self.commands.push(command);
    }

    pub(super) fn operate(&mut self, code: Code) {
        self.emit(Command::Operate(code));
    }

    pub(super) fn report(&mut self, event: session::Event) {
        self.emit(Command::Report(event));
    }

    pub(super) fn report_opened(&mut self) {
        self.report(session::Event::Opened);
        if self.flow.is_tcp() {
            self.report(session::Event::Connected(None));
        }
    }

    /// Returns the bytes that no node's metrics had included.
    pub(super) fn report_new_bytes(&mut self) -> [u64; 2] {
        let bytes = new_bytes(self.flow, *self.accounted);
        if bytes != [0; 2] {
            self.add_accounted(bytes);
            self.report(session::Event::Transferred(bytes));
        }
        bytes
    }

    pub(super) fn add_accounted(&mut self, bytes: [u64; 2]) {
        *self.accounted = [0, 1].map(|side| self.accounted[side] + bytes[side]);
    }
}

impl<P: Peers> Step<'_, Open, P> {
    pub(super) fn handle(mut self, event: Event<'_>) -> OpenOutcome {
        match event {
            Event::Visit {
                before,
                settings,
                situation,
            } => return self.visit(before, settings, situation),
            Event::Report {
                remote,
                was_in_snapshot,
            } => return self.merge(remote, was_in_snapshot),
            Event::Close(reason) => return self.close_on_request(reason),
            Event::Reset(reset) => self.note_reset(reset),
            Event::Timer => self.probe(),
            Event::Shutdown => self.log_at_shutdown(),
            Event::Linger { .. } => {}
        }
        OpenOutcome::Open
    }

    /// Whether this replica may take the flow over. It leaves one to a peer that is about to close it, unless its own request has waited
    /// too long.
    pub(super) fn may_claim(&self) -> bool {
        let (carrier, receipts) = (self.flow.carrier, self.peers.receipts());
        if self.state.role.is_carrier() || receipts.is_retiring {
            return false;
        }
        let is_closing = self.flow.term.unpack().intent() == Intent::Close;
        let is_reserved = is_closing && !self.peers.is_lost(carrier) && !receipts.is_peer_retiring(carrier);
        !is_reserved || self.state.role.is_overdue(self.now)
    }

    pub(super) fn claim(&mut self) {
        let is_carrier_lost = self.peers.is_lost(self.flow.carrier);
        let intent = match self.state.role.order() {
            Some(_) => Intent::Close,
            None => Intent::Carry,
        };
        self.flow.carrier = self.peers.own();
        self.flow.term = self.flow.term.unpack().next(intent).pack();
        if !self.state.role.is_carrier() {
            self.emit(Command::NoteTakeover);
        }
        self.await_answers();
        self.publish();
        if is_carrier_lost {
            self.doubt_after_gap();
        }
    }

    pub(super) fn await_answers(&mut self) {
        self.state.role = self.state.role.awaiting_answers(self.now);
    }

    pub(super) fn may_close(&self) -> bool {
        self.state.role.may_close(self.now, self.peers)
    }

    pub(super) fn publish(&mut self) {
        if self.flow.has(flag::UNREPLICATED) {
            return;
        }
        self.state.published = tenths(self.now);
        self.state.has_news = false;
        if !self.has_published {
            self.has_published = true;
            self.emit(Command::Publish);
        }
    }

    pub(super) fn visit_at(&mut self, time: i64) {
        self.state.due = next_tenth(time);
    }
}
