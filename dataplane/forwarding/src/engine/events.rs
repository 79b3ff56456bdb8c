//! Answers and counts the packets that the program reports, and resets closed connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::diagnosis::Cause;
use guideway_plan::values::ForwardingMode;

use super::flow_table::{Pass, listing};
use super::{Engine, Inputs, Program, Running, now};
use crate::abi::{self, Counter, FROM_CLIENT, FROM_ENDPOINT, Flow, Hop, TCP_SYN, address_flag, event, flag, mode};
use crate::host::Path;
use crate::lifetime::SECOND;
use crate::session::{Event, Reason, Report};
use crate::{cookies, offsets, packets};

/// Events handled in one call. The thread calls at most a hundred times a second, which bounds the resets and ICMP errors that a flood
/// can cause; beyond that the flooded listener's events are lost (`has_event_room` in `bpf/maps.h`).
const EVENTS: usize = 256;
/// Deciding costs time for every route. Where it takes longer than this, results are collected for ten times as long, up to a second.
const SLOW_DECISIONS: i64 = SECOND / 100;

impl Engine {
    pub(crate) fn handle_events(&mut self) {
        for _ in 0..EVENTS {
            let Some(item) = self
                .running
                .as_mut()
                .and_then(|running| running.program.kernel.events.next())
            else {
                break;
            };
            let read = bytemuck::try_pod_read_unaligned::<abi::Event>(&item);
            drop(item);
            if let Ok(event) = read {
                self.handle(&event);
            }
        }
        self.follow_probes();
    }

    fn handle(&mut self, event: &abi::Event) {
        let Some(running) = &mut self.running else { return };
        match event.kind {
            event::STRAY => return self.reset_stray(event),
            event::UNVERIFIED_RESET if !self.is_standing_by => {
                return (running.flows)
                    .note_unverified_reset(&mut Pass::new(&mut running.program, &self.inputs), event);
            }
            event::PEER_PROBE => self.inputs.note_probe(event.value),
            event::PROBE => self.inputs.peer_answered(&running.program, event),
            _ => {}
        }
        running.handle(&self.inputs, event);
    }

    /// Applies the decisions that follow from new results, and lets the connections go on that have waited for them.
    pub(super) fn follow_probes(&mut self) {
        let began = now();
        let is_due = began >= self.next_decisions;
        let has_news = is_due && (self.running.as_mut()).is_some_and(|running| running.endpoint_probes.take_news());
        if has_news || (is_due && self.inputs.auto.undecided.values().any(|wait| wait.is_over(began))) {
            self.update_auto();
            self.reconcile(false);
            let took = now() - began;
            self.next_decisions = now()
                + if took < SLOW_DECISIONS {
                    0
                } else {
                    (10 * took).min(SECOND)
                };
        }
        if let Some(running) = self.running.as_mut().filter(|_| !self.is_stale) {
            running.waiting_syns.release(&mut running.program, &self.inputs);
        }
    }
}

impl Running {
    fn handle(&mut self, inputs: &Inputs, event: &abi::Event) {
        let (sender, receiver) = (event.tuple.source(), event.tuple.destination());
        let back = self.hop_to_sender(event);
        match event.kind {
            event::REFUSED if event.value == Counter::NoLease as u32 => self.hold_syn(inputs, event),
            event::REFUSED => self.refuse(inputs, event),
            event::ABORTED if self.flows.answer_closing(&mut self.program, inputs, event) => {}
            event::ABORTED => self
                .program
                .kernel
                .inject(&packets::reset(receiver, sender, event.ack, None), back),
            event::TOO_BIG => self.program.kernel.inject(
                &packets::too_big(receiver.ip(), sender.ip(), event.value, &event.quote),
                back,
            ),
            event::PROBE if event.tuple.protocol == abi::UDP => self.listener_probes.answered(&mut self.program, event),
            event::PROBE => {
                self.probes.probe_answered(&mut self.program, event);
                self.listener_probes.answered(&mut self.program, event);
                self.return_paths.return_path_answered(&self.program, inputs, event);
                self.endpoint_probes.endpoint_answered(&mut self.program, inputs, event);
            }
            event::UNDECIDED => self.waiting_syns.add(inputs, event),
            event::SYN | event::SYN_ANSWERED => {
                let known = (&self.program.kernel, &self.flows.floods);
                self.syn_samples.note(known, inputs, event);
            }
            event::FLOOD => self.flows.floods.sample(event.value, sender.ip()),
            event::PEER_PROBE => self.peer_probes.received(event),
            _ => {}
        }
    }

    fn hop_to_sender(&self, event: &abi::Event) -> Hop {
        self.program.hop_back(event.ifindex, event.tuple.source().ip())
    }

    pub(super) fn refuse(&mut self, inputs: &Inputs, event: &abi::Event) {
        let counter = Counter::ALL.get(event.value as usize).map(|(counter, _)| *counter);
        let Some((counter, service)) = counter.zip(inputs.service(&event.tuple)) else {
            return;
        };
        // Without a reset the client retransmits, which is right for a shortage that may pass.
        let (reason, resets, shortage) = match counter {
            Counter::AclDenied => (Reason::AclDenied, true, None),
            Counter::Banned => (Reason::Banned, true, None),
            Counter::ClientPortConflict => (Reason::ClientPortConflict, true, None),
            Counter::RateLimited => (Reason::RateLimited, true, None),
            Counter::ConnectionLimit if event.tuple.protocol == abi::UDP => (Reason::FlowLimit, false, None),
            Counter::ConnectionLimit => (Reason::ConnectionLimit, true, None),
            Counter::EndpointLimit => (Reason::EndpointLimit, true, None),
            Counter::NoEndpoint | Counter::NoLease => (Reason::NoEndpoint, true, None),
            Counter::RejectedShare => (Reason::RejectedShare, true, None),
            Counter::PortsExhausted => (Reason::PortsExhausted, false, Some(Cause::NatPortsExhausted)),
            Counter::TableFull | Counter::HalfOpenFull => (Reason::Overload, false, Some(Cause::FlowTableFull)),
            _ => return,
        };
        if resets && event.tcp_flags == TCP_SYN {
            let reset = packets::reset(
                event.tuple.destination(),
                event.tuple.source(),
                0,
                Some(event.sequence.wrapping_add(1)),
            );
            let back = self.hop_to_sender(event);
            self.program.kernel.inject(&reset, back);
        }
        if let Some(cause) = shortage {
            self.shortages.note(service.names.socket, cause, now());
        }
        let mut flow = Flow::default();
        (flow.mapping.client, flow.created, flow.seen) = (event.tuple, now(), now());
        flow.mapping.mode = if service.mode == ForwardingMode::Nat {
            mode::NAT
        } else {
            mode::DIRECT_RETURN
        };
        self.flows.reports.push(Report {
            row: listing::row(u32::MAX, &flow, &service.names, None, now()),
            socket: service.names.socket,
            local: event.tuple.destination(),
            source: None,
            pool: service.pool.as_ref().map(Arc::clone),
            labels: None,
            events: [Event::Refused(reason)].into_iter().collect(),
            counts_replies: false,
            has_endpoint_ended_first: false,
            measurements: Vec::new(),
            performance: Default::default(),
        });
    }
}

impl Program {
    /// The way back to a sender whose packet arrived on an interface. It may be the node itself.
    pub(super) fn hop_back(&self, ifindex: u32, sender: IpAddr) -> Hop {
        let floating = self.kernel.addresses.get(&abi::address(sender));
        let is_held = floating.is_some_and(|floating| floating.flags & address_flag::HELD != 0);
        match is_held || self.routes.host.addresses.contains(&sender) {
            true => Path::local(sender).hop,
            false => self.kernel.routes.hop_back(ifindex, sender),
        }
    }

    pub(super) fn hop_to_client(&self, flow: &Flow) -> Hop {
        let client = &flow.mapping.client;
        let address = self.kernel.addresses.get(&client.destination);
        let ifindex = Some(flow.ifindex)
            .filter(|ifindex| *ifindex != 0)
            .or(address.map(|address| address.ifindex));
        self.hop_back(ifindex.unwrap_or(0), client.source().ip())
    }

    /// Sends the client a keepalive in the endpoint's name.
    pub(super) fn probe_client(&mut self, flow: &Flow) {
        let (client, is_known) = (&flow.mapping.client, flow.has(flag::KNOWN[FROM_ENDPOINT]));
        let sequence = if is_known {
            flow.sequence[FROM_ENDPOINT]
        } else {
            flow.ack
        };
        let keepalive = packets::keepalive(
            client.destination(),
            client.source(),
            sequence,
            flow.sequence[FROM_CLIENT],
        );
        let back = self.hop_to_client(flow);
        self.kernel.inject(&keepalive, back);
    }

    /// A number that a peer has reported may be out of date, and a reset below the window is ignored. So a keepalive follows it, whose
    /// answer gets an exact reset.
    pub(super) fn reset_client(&mut self, flow: &Flow) {
        let client = &flow.mapping.client;
        let (sequence, is_current) = if flow.is_pending() {
            (cookies::next_sequence(flow), true)
        } else if flow.has(flag::KNOWN[FROM_ENDPOINT]) {
            (flow.sequence[FROM_ENDPOINT], flow.has(flag::SEEN[FROM_ENDPOINT]))
        } else {
            (flow.ack, flow.has(flag::SEEN[FROM_CLIENT]))
        };
        let reset = packets::reset(client.destination(), client.source(), sequence, None);
        let back = self.hop_to_client(flow);
        self.kernel.inject(&reset, back);
        if !is_current {
            let keepalive = packets::keepalive(
                client.destination(),
                client.source(),
                sequence,
                flow.sequence[FROM_CLIENT],
            );
            self.kernel.inject(&keepalive, back);
        }
    }

    /// Like [`Program::reset_client`].
    pub(super) fn reset_endpoint(&mut self, flow: &Flow) {
        let (client, reply) = (&flow.mapping.client, &flow.mapping.reply);
        let (from, to): (SocketAddr, SocketAddr) = match flow.mapping.mode {
            mode::NAT => (reply.destination(), reply.source()),
            _ => (client.source(), client.destination()),
        };
        if let Some(hop) = self.kernel.hops.get(&reply.source).copied() {
            let sequence = offsets::toward_endpoint(flow, flow.sequence[FROM_CLIENT]);
            self.kernel.inject(&packets::reset(from, to, sequence, None), hop);
            if !flow.is_pending() && !flow.has(flag::SEEN[FROM_CLIENT]) {
                self.kernel
                    .inject(&packets::keepalive(from, to, sequence, flow.ack), hop);
            }
        }
    }
}
