//! Closes a forwarded connection between two requests, with a FIN toward its client.
//!
//! ```text
//!  open ── no request waits ──▶ frozen ── the client has all data ──▶ closed: FIN to the client, reset to the endpoint
//!    ▲───────── it has not, in time ─┘                                   └── the FIN is not acknowledged ──▶ reset to the client
//! ```
//!
//! A frozen flow has [`flag::ABORTED`] without [`flag::CLOSED`], so the program drops its segments and reports them. `bpf/turns.h`
//! has the program's part of the first step.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};

use guideway_accounting::IdleSession;

use super::Pass;
use super::listing::session;
use crate::abi::{self, FROM_CLIENT, FROM_ENDPOINT, Flow, TCP_FIN, flag};
use crate::engine::{Engine, FlowTable, Inputs, Program, now};
use crate::lifecycle::Event;
use crate::lifetime::SECOND;
use crate::packets;
use crate::session::Reason;

/// The time for the client's ACK, of the last data or of the FIN.
const ACK_TIMEOUT: i64 = SECOND / 2;
/// With [`ACK_TIMEOUT`], they fit into the time for which a closed flow keeps its mapping.
const FIN_TRIES: u8 = 4;

/// By slot.
#[derive(Default)]
pub(super) struct IdleCloses(BTreeMap<u32, IdleClose>);

#[derive(Clone, Copy)]
struct IdleClose {
    /// The ID of the flow.
    id: u64,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Frozen {
        reason: Reason,
        until: i64,
    },
    FinSent {
        tries: u8,
        due: i64,
    },
    /// The client has the FIN, and may yet send its own.
    Acknowledged,
}

impl IdleCloses {
    fn state(&self, slot: u32, flow: &Flow) -> Option<State> {
        let close = self.0.get(&slot).filter(|close| close.id == flow.mapping.id)?;
        Some(close.state)
    }

    fn set(&mut self, slot: u32, flow: &Flow, state: State) {
        let id = flow.mapping.id;
        self.0.insert(slot, IdleClose { id, state });
    }

    pub(super) fn has_sent_fin(&self, slot: u32, flow: &Flow) -> bool {
        matches!(self.state(slot, flow), Some(State::FinSent { .. }))
    }
}

impl Engine {
    /// Returns whether the connection is still idle, and so is being closed.
    pub(crate) fn close_idle(&mut self, wanted: &IdleSession, reason: Reason) -> bool {
        let (Some((slot, _)), Some(running)) = (self.find(wanted.id), &mut self.running) else {
            return false;
        };
        let (flows, program, inputs) = (&mut running.flows, &mut running.program, &self.inputs);
        // The visit clears the flags of activity, so that any later packet makes the compare-and-swap fail.
        flows.visit(&mut Pass::new(program, inputs), slot);
        if !(flows.tracked.get(slot as usize)).is_some_and(|tracked| tracked.life.may_close(now(), inputs)) {
            return false;
        }
        let Some(flow) = session(program, inputs, slot).filter(|flow| {
            let is_held = inputs.cluster.holds(flow.mapping.client.destination().ip());
            is_held && !flow.has(flag::ABORTED | flag::ACTIVE[FROM_CLIENT] | flag::ACTIVE[FROM_ENDPOINT])
        }) else {
            return false;
        };
        if !wanted.is_still_idle(&flows.session_row(inputs, slot, &flow, now())) {
            return false;
        }
        if !flow.has(flag::SEEN[FROM_CLIENT]) {
            // Another node has reported its numbers. The answer shows a request that this one has missed.
            program.probe_client(&flow);
            return false;
        }
        let cell = program.kernel.slots.get(slot);
        if cell.is_none_or(|cell| {
            (cell
                .flags
                .compare_exchange(flow.flags, flow.flags | flag::ABORTED, AcqRel, Relaxed))
            .is_err()
        }) {
            return false;
        }
        if is_at_or_after(flow.ack, flow.sequence[FROM_ENDPOINT]) {
            flows.finish(program, inputs, slot, &flow, reason);
        } else {
            // The client delays its ACK, or has lost the end of the answer.
            let until = now() + ACK_TIMEOUT;
            flows.idle_closes.set(slot, &flow, State::Frozen { reason, until });
            program.probe_client(&flow);
        }
        true
    }
}

impl FlowTable {
    fn finish(&mut self, program: &mut Program, inputs: &Inputs, slot: u32, flow: &Flow, reason: Reason) {
        let due = now() + ACK_TIMEOUT;
        program.send_to_client(flow, (fin_sequence(flow), flow.sequence[FROM_CLIENT]), true);
        self.idle_closes.set(slot, flow, State::FinSent { tries: 1, due });
        self.notify(&mut Pass::new(program, inputs), slot, Event::Close(reason));
    }

    /// Handles a dropped segment of a flow that is being closed in this way. Returns false if it gets the usual reset.
    pub(in crate::engine) fn answer_closing(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        event: &abi::Event,
    ) -> bool {
        let slot = event.value;
        let Some(mut flow) = program.kernel.slots.get(slot).map(|cell| cell.read()) else {
            return false;
        };
        let is_of = |tuple: &abi::Tuple| {
            (tuple.source(), tuple.destination()) == (event.tuple.source(), event.tuple.destination())
        };
        let is_of_client = is_of(&flow.mapping.client);
        let state = self.idle_closes.state(slot, &flow);
        if !flow.has(flag::CLOSED) {
            if let Some(State::Frozen { reason, .. }) = state
                && is_of_client
                && is_at_or_after(event.ack, flow.sequence[FROM_ENDPOINT])
            {
                flow.ack = event.ack;
                if let Some(cell) = program.kernel.slots.get(slot) {
                    cell.ack.store(event.ack, Relaxed);
                }
                self.finish(program, inputs, slot, &flow, reason);
            }
            // It may also have been reported just before the flow was thawed.
            return event.tcp_flags != 0 && (is_of_client || is_of(&flow.mapping.reply));
        }
        let Some(State::FinSent { .. } | State::Acknowledged) = state.filter(|_| is_of_client) else {
            return false;
        };
        let after_fin = fin_sequence(&flow).wrapping_add(1);
        if event.ack != after_fin {
            // The segment has crossed the FIN. A request is retransmitted, and then reset.
            return true;
        }
        self.idle_closes.set(slot, &flow, State::Acknowledged);
        let has_data = !is_at_or_after(flow.sequence[FROM_CLIENT], event.sequence);
        if !has_data && event.tcp_flags & TCP_FIN != 0 {
            program.send_to_client(&flow, (after_fin, event.sequence.wrapping_add(1)), false);
        }
        !has_data
    }

    /// Thaws flows and retransmits FINs.
    pub(in crate::engine) fn follow_idle_closes(&mut self, program: &mut Program) {
        let now = now();
        self.idle_closes.0.retain(|slot, close| {
            let Some(cell) = program.kernel.slots.get(*slot) else {
                return false;
            };
            let flow = cell.read();
            if flow.mapping.id != close.id || flow.flags & (flag::USED | flag::UNLINKED) != flag::USED {
                return false;
            }
            match &mut close.state {
                State::Frozen { .. } if flow.has(flag::CLOSED) => return false,
                State::Frozen { until, .. } if now >= *until => {
                    cell.flags.fetch_and(!flag::ABORTED, Relaxed);
                    return false;
                }
                State::FinSent { tries: FIN_TRIES, due } if now >= *due => {
                    program.reset_client(&flow);
                    return false;
                }
                State::FinSent { tries, due } if now >= *due => {
                    (*tries, *due) = (*tries + 1, now + ACK_TIMEOUT);
                    program.send_to_client(&flow, (fin_sequence(&flow), flow.sequence[FROM_CLIENT]), true);
                }
                State::Frozen { .. } | State::FinSent { .. } | State::Acknowledged => {}
            }
            true
        });
    }
}

impl Program {
    /// Sends an ACK with these numbers in the endpoint's name.
    fn send_to_client(&mut self, flow: &Flow, numbers: (u32, u32), has_fin: bool) {
        let (client, back) = (&flow.mapping.client, self.hop_to_client(flow));
        (self.kernel).inject(
            &packets::ack(client.destination(), client.source(), numbers, has_fin),
            back,
        );
    }
}

fn is_at_or_after(number: u32, other: u32) -> bool {
    number.wrapping_sub(other) < 1 << 31
}

/// The number of the endpoint's own FIN, or else the next after its data. If that passes another node, the client's ACK may be the
/// more recent.
fn fin_sequence(flow: &Flow) -> u32 {
    match flow.sequence[FROM_ENDPOINT] {
        next if flow.has(flag::FIN[FROM_ENDPOINT]) => next.wrapping_sub(1),
        next if flow.has(flag::KNOWN[FROM_ENDPOINT]) && is_at_or_after(next, flow.ack) => next,
        _ => flow.ack,
    }
}
