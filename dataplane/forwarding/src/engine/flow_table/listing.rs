//! Flows as sessions: rows, reports, and closing on request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::session::{LocalSessionId, Performance, SessionDetail, SessionRow, SessionState, SessionUid};
use guideway_plan::values::ForwardingMode;

use super::Pass;
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::engine::services::{Names, Service};
use crate::engine::{Engine, FlowTable, Inputs, Program, Running, now, number};
use crate::lifecycle::Peers;
use crate::session::{Event, Reason, Report};
use crate::tables::WHYS;
use crate::{lifecycle, lifetime};

/// Slots that are listed under one lock.
const SLICE: u32 = 4096;

fn id(slot: u32, flow: &Flow) -> LocalSessionId {
    let is_nat = flow.mapping.mode == mode::NAT;
    LocalSessionId {
        protocol: flow.mapping.client.protocol(),
        worker: LocalSessionId::worker_of(if is_nat {
            ForwardingMode::Nat
        } else {
            ForwardingMode::DirectReturn
        }),
        index: slot,
        generation: (flow.mapping.id >> 32) as u32,
    }
}

/// Whether the endpoint has sent the last data or its FIN, or the client has sent nothing.
fn is_answered(flow: &Flow) -> bool {
    // The only reply may have passed a lost node. The client's acknowledgement then shows it.
    let is_acknowledged =
        flow.has(flag::KNOWN[FROM_ENDPOINT]) && flow.ack.wrapping_sub(flow.sequence[FROM_ENDPOINT]).cast_signed() > 0;
    let has_replied = !flow.has(flag::REQUESTED) && (flow.bytes[FROM_ENDPOINT] > 0 || is_acknowledged);
    let is_open = flow.is_tcp() && flow.mapping.mode == mode::NAT && !flow.has(flag::HALF_OPEN);
    is_open && (has_replied || flow.bytes[FROM_CLIENT] == 0 || flow.has(flag::FIN[FROM_ENDPOINT]))
}

fn source(flow: &Flow) -> Option<SocketAddr> {
    (flow.mapping.mode == mode::NAT).then(|| flow.mapping.reply.destination())
}

pub(in crate::engine) fn row(
    slot: u32,
    flow: &Flow,
    names: &Names,
    endpoint: Option<SocketAddr>,
    now: i64,
) -> SessionRow {
    let elapsed = |since: i64| Duration::from_nanos(u64::try_from(now - since).unwrap_or(0));
    SessionRow {
        id: id(slot, flow),
        uid: SessionUid(flow.mapping.id),
        listener: Arc::clone(&names.listener),
        route: Arc::clone(&names.route),
        client: flow.mapping.client.source(),
        peer: None,
        endpoint,
        port: flow.mapping.client.destination().port(),
        source: source(flow).filter(|_| endpoint.is_some()),
        why: WHYS
            .get(flow.mapping.why_index())
            .copied()
            .filter(|_| endpoint.is_some()),
        sni: None,
        alpn: None,
        state: match flow.has(flag::HALF_OPEN) {
            true => SessionState::Connecting,
            false if flow.has(flag::FIN[0] | flag::FIN[1]) => SessionState::HalfClosed,
            false => SessionState::Established,
        },
        age: elapsed(flow.created),
        idle: elapsed(flow.seen),
        bytes: flow.bytes,
        rates: [0; 2],
        packets: flow.packets,
        handover: None,
        is_answered: is_answered(flow),
    }
}

impl FlowTable {
    /// Adds an event to the report of the current step. Returns the report, unless the slot has no session.
    pub(super) fn report(
        &mut self,
        (slot, flow): (u32, &Flow),
        service: Option<&Service>,
        event: Event,
        now: i64,
    ) -> Option<&mut Report> {
        if self.has_step_reported && (self.reports.last_mut()).is_some_and(|last| last.events.try_push(event).is_ok()) {
            return self.reports.last_mut();
        }
        let tracked = self.tracked.get(slot as usize)?;
        let names = tracked.names.as_ref()?;
        self.has_step_reported = true;
        let endpoint = SocketAddr::new(flow.mapping.reply.source().ip(), tracked.endpoint_port);
        self.reports.push(Report {
            row: self.handovers.label(row(slot, flow, names, Some(endpoint), now), flow),
            labels: self.handovers.labels(flow).cloned(),
            socket: names.socket,
            local: flow.mapping.client.destination(),
            source: source(flow),
            pool: service.and_then(|service| service.pool.clone()),
            events: [event].into_iter().collect(),
            counts_replies: flow.mapping.mode == mode::NAT,
            has_endpoint_ended_first: flow.has(flag::ENDPOINT_FIRST),
            measurements: Vec::new(),
            performance: Performance::default(),
        });
        self.reports.last_mut()
    }

    fn is_closing(&self, slot: u32) -> bool {
        (self.tracked.get(slot as usize)).is_some_and(|tracked| tracked.life.is_closing())
    }

    pub(super) fn session_row(&self, inputs: &Inputs, slot: u32, flow: &Flow, now: i64) -> SessionRow {
        let tracked = self.tracked.get(slot as usize);
        let mut row = self.handovers.label(self.flow_row(inputs, slot, flow, now), flow);
        row.rates = tracked.map_or([0; 2], |tracked| tracked.life.rates(flow, now));
        // A busy connection must not be closed as the idlest because its node has not reported its last requests.
        if inputs.is_lost(flow.carrier) || tracked.is_some_and(|tracked| tracked.life.may_lack_latest_packets(flow)) {
            (row.idle, row.is_answered) = (Duration::ZERO, false);
        }
        row
    }

    fn flow_row(&self, inputs: &Inputs, slot: u32, flow: &Flow, now: i64) -> SessionRow {
        let endpoint = flow.mapping.reply.source();
        let tracked = self.tracked.get(slot as usize);
        if let Some((names, port)) = tracked.and_then(|tracked| Some((tracked.names.as_ref()?, tracked.endpoint_port)))
        {
            return row(slot, flow, names, Some(SocketAddr::new(endpoint.ip(), port)), now);
        }
        match self.handovers.service(inputs, flow) {
            Some(service) => {
                let in_pool = service
                    .entry(endpoint)
                    .and_then(|entry| service.pool.as_ref()?.address(entry));
                row(slot, flow, &service.names, in_pool.or(Some(endpoint)), now)
            }
            None => row(slot, flow, &self.handovers.names(flow), Some(endpoint), now),
        }
    }
}

/// The flow in a slot, if it is a session of this node. One that the next sweep takes over counts, so that a drain never misses it.
pub(super) fn session(program: &Program, inputs: &Inputs, slot: u32) -> Option<Flow> {
    open_flow(program, slot).filter(|flow| flow.carrier == number(inputs.config.node) || inputs.adopts(flow))
}

fn open_flow(program: &Program, slot: u32) -> Option<Flow> {
    let flow = program.kernel.slots.get(slot)?.read();
    let is_session = flow.is_session() && !lifetime::is_abandoned(&flow, now);
    (flow.is_open() && is_session && lifetime::ending(&flow).is_none()).then_some(flow)
}

impl Engine {
    /// The sessions in a slice of the table, and where the next begins.
    pub(crate) fn rows(&self, first: u32, now: i64) -> (Vec<SessionRow>, Option<u32>) {
        self.select_rows(first, now, |running, slot| {
            session(&running.program, &self.inputs, slot).filter(|_| !running.flows.is_closing(slot))
        })
    }

    /// Like [`Engine::rows`], for the sessions that no peer is known to list.
    pub(crate) fn unclaimed_rows(&self, first: u32) -> (Vec<SessionRow>, Option<u32>) {
        let now = now();
        self.select_rows(first, now, |running, slot| {
            open_flow(&running.program, slot).filter(|flow| !self.inputs.has_current_carrier(flow, now))
        })
    }

    fn select_rows(
        &self,
        first: u32,
        now: i64,
        select: impl Fn(&Running, u32) -> Option<Flow>,
    ) -> (Vec<SessionRow>, Option<u32>) {
        let Some(running) = &self.running else {
            return (Vec::new(), None);
        };
        let (used, inputs) = (running.program.kernel.used_slots(), &self.inputs);
        let end = used.min(first.saturating_add(SLICE));
        let rows =
            (first..end).filter_map(|slot| Some(running.flows.session_row(inputs, slot, &select(running, slot)?, now)));
        (rows.collect(), (end < used).then_some(end))
    }

    /// A session's slot and flow.
    pub(super) fn find(&self, wanted: LocalSessionId) -> Option<(u32, Flow)> {
        let running = self.running.as_ref()?;
        if let Some(slot) = running.flows.handovers.slot(wanted) {
            return Some((slot, session(&running.program, &self.inputs, slot)?));
        }
        let flow = session(&running.program, &self.inputs, wanted.index)?;
        (id(wanted.index, &flow) == wanted).then_some((wanted.index, flow))
    }

    pub(crate) fn detail(&self, id: LocalSessionId) -> Option<SessionDetail> {
        let (slot, flow) = self.find(id)?;
        let running = self
            .running
            .as_ref()
            .filter(|running| !running.flows.is_closing(slot))?;
        Some(SessionDetail {
            row: running.flows.session_row(&self.inputs, slot, &flow, now()),
            performance: running.program.performance(slot, &flow),
            local: Some(flow.mapping.client.destination()),
            source: source(&flow),
            tcp: [None; 2],
            place: None,
            certificate: None,
            rates: None,
        })
    }

    /// Returns whether the session was alive.
    pub(crate) fn close(&mut self, id: LocalSessionId, reason: Reason) -> bool {
        let (Some((slot, _)), Some(running)) = (self.find(id), &mut self.running) else {
            return false;
        };
        let mut pass = Pass::new(&mut running.program, &self.inputs);
        running.flows.visit(&mut pass, slot);
        if session(pass.program, pass.inputs, slot).is_some() {
            running.flows.notify(&mut pass, slot, lifecycle::Event::Close(reason));
        }
        true
    }
}
