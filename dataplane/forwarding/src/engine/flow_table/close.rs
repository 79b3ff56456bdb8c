//! Ends a flow that this node carries, and reports why.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;

use super::ending::Evidence;
use super::tracked::{Tracked, state, tenths};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, Flow, Operation, flag, mode};
use crate::engine::services::Service;
use crate::engine::{FlowTable, Inputs, Program, now, number};
use crate::lifetime;
use crate::lifetime::FlowSettings;
use crate::session::{Event, Failure, Reason};

impl Inputs {
    /// The settings of a flow, and whether it leaves its endpoint. `before` has its flags since the last visit.
    pub(super) fn terms_of_visit(&self, flow: &Flow, before: u32, service: Option<&Service>) -> FlowSettings {
        let mut terms = self.flow_settings(flow, service);
        terms.gone = terms.gone.or_else(|| self.leaves_unhealthy(flow, before, service?));
        terms
    }

    /// Set for a UDP flow without replies whose endpoint fails this node's checks while another does not. Its next datagram opens
    /// a flow to a healthy endpoint.
    fn leaves_unhealthy(&self, flow: &Flow, before: u32, service: &Service) -> Option<Reason> {
        let is_unanswered = before & flag::ACTIVE[FROM_CLIENT] != 0 && before & flag::ACTIVE[FROM_ENDPOINT] == 0;
        let lacks_reply = is_unanswered || flow.packets[FROM_ENDPOINT] == 0;
        if self.avoided.is_empty() || flow.is_tcp() || flow.mapping.mode != mode::NAT || !lacks_reply {
            return None;
        }
        let pool = service.pool.as_ref()?;
        let is_avoided =
            |entry| (pool.address(entry)).is_some_and(|endpoint| self.avoided.contains(&(pool.id.clone(), endpoint)));
        let endpoint = flow.mapping.reply.source();
        let has_family =
            |entry: &u16| (pool.address(*entry)).is_some_and(|other| other.is_ipv4() == endpoint.is_ipv4());
        let mut others = pool.ready().chain(pool.standby_candidates(0)).filter(has_family);
        let moves = is_avoided(service.entry(endpoint)?) && others.any(|entry| !is_avoided(entry));
        moves.then_some(Reason::EndpointGone)
    }
}

impl FlowTable {
    /// The program has given the flow's tuple to a new connection. `is_active` says whether packets have passed since the last visit.
    pub(super) fn close_replaced(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        slot: u32,
        flow: &Flow,
        is_active: bool,
        operations: &mut Vec<Operation>,
    ) {
        if flow.has(flag::CLOSED) || flow.is_affinity_entry() {
            return;
        }
        if flow.carrier != number(inputs.config.node) {
            // The carrier must hear of the FIN or reset. A connection that begins in the proxy has no flow that would replace the carrier's.
            let is_ending = flow.has(flag::FIN[FROM_CLIENT]) || lifetime::ending(flow).is_some();
            if is_active && is_ending && !flow.has(flag::UNREPLICATED) {
                let flags = flow.flags & !flag::UNLINKED;
                self.stream.log.push(now(), Flow { flags, ..*flow });
            }
            return;
        }
        let reason = match (flow.has(flag::REDISPATCHED), flow.is_tcp()) {
            (true, true) => Reason::ConnectFailed,
            (_, false) if flow.has(flag::EVICTED) => Reason::IdleTimeout,
            (_, false) => Reason::EndpointGone,
            (false, true) if flow.has(flag::FIN[FROM_CLIENT]) => lifetime::ending(flow).unwrap_or(Reason::ClientFin),
            (false, true) => lifetime::ending(flow).unwrap_or(Reason::ClientRst),
        };
        self.close(program, inputs, slot, flow, reason, operations);
    }

    /// Ends a session that this node carries, here and on the peers.
    pub(in crate::engine) fn close(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        slot: u32,
        flow: &Flow,
        reason: Reason,
        operations: &mut Vec<Operation>,
    ) {
        let Some(cell) = program.kernel.slots.get(slot) else {
            return;
        };
        let ending = self.evidence(inputs, slot, flow).ending(flow, reason);
        self.takeovers.remove(slot);
        let lingers = flow.is_tcp() && !flow.has(flag::HALF_OPEN | flag::UNLINKED);
        let has_ended = lifetime::ending(flow).is_some();
        // After Overload the connection goes on without its flow.
        let aborts = lingers && !has_ended && !matches!(reason, Reason::ClientFin | Reason::Overload);
        let fails_client = flow.is_pending() && !flow.has(flag::UNLINKED | flag::RST[FROM_CLIENT]);
        let has_expired =
            !has_ended && matches!(reason, Reason::IdleTimeout | Reason::ClientFin | Reason::ConnectFailed);
        let flags = flag::CLOSED | if aborts { flag::ABORTED } else { 0 } | if has_expired { flag::EXPIRED } else { 0 };
        cell.seen.store(now(), Relaxed);
        Tracked::of(&mut self.tracked, slot).reported = tenths(now());
        cell.flags.fetch_or(flags | flag::CHANGED, Relaxed);
        program.kernel.dirty.mark(slot);
        if !flow.has(flag::UNREPLICATED) {
            let flags = flow.flags | flags;
            self.stream.log.push(now(), Flow { flags, ..*flow });
        }
        if flow.has(flag::STICKY) {
            operations.push(Operation::on(Code::RefreshAffinity, slot));
        }
        operations.push(Operation::on(if lingers { Code::Release } else { Code::Unlink }, slot));
        if (aborts || fails_client) && inputs.cluster.holds(flow.mapping.client.destination().ip()) {
            if !self.idle_closes.has_sent_fin(slot, flow) {
                program.reset_client(flow);
            }
            program.reset_endpoint(flow);
        }
        let service = self.handovers.service(inputs, flow);
        self.handovers.update_permits(inputs, flow, None, false);
        let failure = failure(flow, reason, &self.lost_endpoints, self.addresses_changed);
        if let Some(failure) = failure {
            let event = if flow.has(flag::REDISPATCHED) {
                Event::Redispatched
            } else {
                Event::AttemptFailed
            };
            self.report(slot, flow, service, event(failure));
        }
        // A handshake that the client did not finish was no session, as with the proxy.
        let has_failed = failure.is_some() && flow.is_tcp() && !flow.has(flag::REDISPATCHED);
        if has_failed {
            self.report(slot, flow, service, Event::Opened);
        }
        let reason = program.close_reason(slot, flow, ending.reason);
        let event = if ending.is_logged {
            Event::Closed(reason)
        } else {
            Event::Released
        };
        if (self.set_open(slot, false) || has_failed)
            && let Some(report) = self.report(slot, flow, service, event)
        {
            report.performance = program.performance(slot, flow);
            report.row.age = (ending.duration.or(lifetime::duration(flow, reason))).unwrap_or(report.row.age);
            report.row.bytes = [
                ending.client_bytes,
                ending.endpoint_bytes.unwrap_or(flow.bytes[FROM_ENDPOINT]),
            ];
            report.counts_replies &= ending.endpoint_bytes.is_some();
        }
    }

    fn evidence(&mut self, inputs: &Inputs, slot: u32, flow: &Flow) -> Evidence {
        let tracked = Tracked::of(&mut self.tracked, slot);
        let new_bytes = flow.bytes[FROM_CLIENT].saturating_sub(tracked.accounted[FROM_CLIENT]);
        self.orphans.note_bytes(slot, flow, new_bytes);
        Evidence {
            may_lack_reports: flow.term > 0 || tracked.has(state::IMPORTED) || inputs.has_interrupted_stream(now()),
            is_silent_takeover: self.takeovers.is_silent(slot, flow),
            ..self.orphans.evidence(slot, flow)
        }
    }
}

/// How the endpoint failed, if it did. With DirectReturn only a retransmitted SYN shows that.
fn failure(flow: &Flow, reason: Reason, lost: &BTreeSet<SocketAddr>, addresses_changed: i64) -> Option<Failure> {
    if flow.has(flag::INCONCLUSIVE) && !flow.has(flag::REFUSED) {
        return None;
    }
    // After a move, the answer or the client's next SYN may have passed a node that this one does not hear.
    let has_moved = flow.term > 0 || flow.created < addresses_changed;
    let is_silent = !has_moved && !flow.has(flag::KNOWN[FROM_ENDPOINT] | flag::UNVERIFIED_ACK);
    let is_refused_datagram = !flow.is_tcp() && flow.has(flag::REFUSED) && flow.packets[FROM_ENDPOINT] == 0;
    let is_unanswered =
        reason == Reason::ConnectFailed && flow.mapping.mode == mode::NAT && (is_silent || flow.has(flag::REFUSED));
    // The sweep sets that flag too, in the UDP flows of a lost endpoint.
    let is_refused = flow.has(flag::REFUSED) && (flow.is_tcp() || !lost.contains(&flow.mapping.reply.source()));
    let kind = if is_refused {
        Failure::Refused
    } else {
        Failure::TimedOut
    };
    (flow.has(flag::REDISPATCHED) || is_unanswered || is_refused_datagram).then_some(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_no_failure_of_the_endpoint_if_an_address_has_moved_meanwhile() {
        let mut flow = Flow {
            flags: flag::HALF_OPEN,
            created: 5,
            ..Flow::default()
        };
        (flow.mapping.mode, flow.mapping.client.protocol) = (mode::NAT, crate::abi::TCP);
        let failure = |changed| failure(&flow, Reason::ConnectFailed, &BTreeSet::new(), changed);
        assert_eq!([failure(4), failure(6)], [Some(Failure::TimedOut), None]);
    }
}
