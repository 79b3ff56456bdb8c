//! Reports the end of a flow, and the failure of its endpoint.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::Pass;
use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag, mode};
use crate::engine::services::Service;
use crate::engine::{FlowTable, Inputs};
use crate::lifecycle::End;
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
    pub(super) fn log_end(&mut self, pass: &Pass<'_>, (slot, flow): (u32, &Flow), service: Option<&Service>, end: End) {
        self.handovers.update_permits(pass.inputs, flow, None, false);
        self.carried = self.carried.saturating_sub(end.was_listed.into());
        let failure = failure(flow, end.reason, &self.lost_endpoints, self.addresses_changed);
        if let Some(failure) = failure {
            let event = if flow.has(flag::REDISPATCHED) {
                Event::Redispatched
            } else {
                Event::AttemptFailed
            };
            self.report((slot, flow), service, event(failure), pass.now);
        }
        // A handshake that the client did not finish was no session, as with the proxy.
        let has_failed = failure.is_some() && flow.is_tcp() && !flow.has(flag::REDISPATCHED);
        if has_failed && !end.was_listed {
            self.report((slot, flow), service, Event::Opened, pass.now);
        }
        let reason = pass.program.close_reason(slot, flow, end.reason);
        if (end.was_listed || has_failed)
            && let Some(report) = self.report((slot, flow), service, Event::Closed(reason), pass.now)
        {
            report.performance = pass.program.performance(slot, flow);
            (report.row.age, report.row.bytes) = (end.duration.unwrap_or(report.row.age), end.bytes);
        }
    }
}

/// How the endpoint failed, if it did. With DirectReturn only a retransmitted SYN shows that.
fn failure(flow: &Flow, reason: Reason, lost: &BTreeSet<SocketAddr>, addresses_changed: i64) -> Option<Failure> {
    if flow.has(flag::INCONCLUSIVE) && !flow.has(flag::REFUSED) {
        return None;
    }
    // After a move, the answer or the client's next SYN may have passed a node that this one does not hear.
    let has_moved = flow.was_taken_over() || flow.created < addresses_changed;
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
