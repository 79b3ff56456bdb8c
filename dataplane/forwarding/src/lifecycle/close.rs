//! Ends a flow that this node carries, with the reason and the counts that some node has seen.

use std::time::Duration;

use super::stage::{Listing, Open, OpenOutcome, Teardown};
use super::step::Step;
use super::{Command, End, Peers};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, flag, mode};
use crate::lifetime::{self, SECOND};
use crate::session::Reason;

/// Whether a step has reported the start of the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    InThisStep,
    NotInThisStep,
}

/// Whether a carrier has all counts that its peers have of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answers {
    Complete,
    Awaited,
}

impl<P: Peers> Step<'_, Open, P> {
    /// Precedes a close. If another node may have counts that nothing else shows, this asks for them.
    pub(super) fn collect_answers(&mut self) -> Answers {
        let flow = &*self.flow;
        if !flow.is_session() || flow.has(flag::UNREPLICATED) {
            return Answers::Complete;
        }
        // Counts follow the sequence numbers, so two FINs make them complete.
        let has_both_fins = flow.has(flag::FIN[FROM_CLIENT]) && flow.has(flag::FIN[FROM_ENDPOINT]);
        let is_cut_short =
            flow.has(flag::RST[FROM_CLIENT] | flag::RST[FROM_ENDPOINT] | flag::UNLINKED) && !has_both_fins;
        let is_acknowledged = !flow.has(flag::HALF_OPEN) || flow.has(flag::UNVERIFIED_ACK);
        let has_replies = flow.is_tcp() && flow.mapping.mode == mode::NAT && is_acknowledged;
        if is_cut_short && has_replies && self.state.teardown != Teardown::CutShort && self.peers.is_shared(flow) {
            self.state.teardown = Teardown::CutShort;
            self.await_answers();
            self.publish();
        }
        if self.may_close() {
            Answers::Complete
        } else {
            Answers::Awaited
        }
    }

    pub(super) fn close_on_request(&mut self, reason: Reason) -> OpenOutcome {
        if !self.flow.is_open() {
            return OpenOutcome::Open;
        }
        if !self.flow.is_session() || self.may_close() {
            self.close(reason, Start::NotInThisStep);
            return OpenOutcome::Closed;
        }
        if self.state.role.order().is_none() {
            self.state.role = self.state.role.with_order(reason, self.now);
            if self.state.role.is_carrier() || self.may_claim() {
                self.claim();
            }
        }
        self.visit_at(self.now);
        self.flow.flags |= flag::CHANGED;
        OpenOutcome::Open
    }

    /// The program has given the flow's tuple to a new connection, or has evicted it.
    pub(super) fn end_replaced(&mut self, start: Start) -> OpenOutcome {
        let flow = *self.flow;
        if flow.is_affinity_entry() {
            return OpenOutcome::Unlinked;
        }
        if !self.state.role.is_carrier() {
            // A connection that begins in the proxy has no flow that would replace the carrier's.
            if self.state.has_news && flow.is_tcp() {
                self.publish();
            }
            return OpenOutcome::Unlinked;
        }
        if self.collect_answers() == Answers::Awaited {
            self.visit_at(self.now);
            return OpenOutcome::Open;
        }
        let seen = lifetime::ending(&flow).or(flow.has(flag::FIN[FROM_CLIENT]).then_some(Reason::ClientFin));
        let reason = match (flow.has(flag::REDISPATCHED), flow.is_tcp()) {
            (true, true) => Reason::ConnectFailed,
            (_, false) if flow.has(flag::EVICTED) => Reason::IdleTimeout,
            (_, false) => Reason::EndpointGone,
            (false, true) => seen.unwrap_or(Reason::EndNotSeen),
        };
        self.close(reason, start);
        OpenOutcome::Unlinked
    }

    /// Ends the session here and on the peers.
    pub(super) fn close(&mut self, reason: Reason, start: Start) {
        let flow = *self.flow;
        let lingers = flow.is_tcp() && !flow.has(flag::HALF_OPEN | flag::UNLINKED);
        let has_ended = lifetime::ending(&flow).is_some();
        // After Overload the connection goes on without its flow.
        let aborts = lingers && !has_ended && !matches!(reason, Reason::ClientFin | Reason::Overload);
        let fails_client = flow.is_pending() && !flow.has(flag::UNLINKED | flag::RST[FROM_CLIENT]);
        let has_expired =
            !has_ended && matches!(reason, Reason::IdleTimeout | Reason::ClientFin | Reason::ConnectFailed);
        self.flow.flags |= flag::CLOSED
            | flag::CHANGED
            | if aborts { flag::ABORTED } else { 0 }
            | if has_expired { flag::EXPIRED } else { 0 };
        self.emit(Command::StartLinger);
        self.publish();
        if (aborts || fails_client) && self.peers.holds(&flow) {
            self.emit(Command::ResetBothSides);
        }
        self.log(reason);
        if flow.has(flag::STICKY) {
            self.operate(Code::RefreshAffinity);
        }
        if !lingers {
            self.operate(Code::Unlink);
        } else if flow.has(flag::COUNTED) || start == Start::NotInThisStep {
            // Unless the flow is new, an earlier operation may be about to count it.
            self.operate(Code::Release);
        }
    }

    /// Leaves the flow as it is, because a node that this one cannot reach may take it over.
    pub(super) fn log_at_shutdown(&mut self) {
        if self.state.listing == Listing::Listed {
            self.log(lifetime::ending(self.flow).unwrap_or(Reason::NodeShutdown));
        }
    }

    /// Whether a connection is aborted while a peer's report of this side's FIN may still be on its way. That takes a recent packet,
    /// and a sign that the connection was closing or that this side has changed nodes.
    fn may_await_fin(&self, side: usize) -> bool {
        let flow = &*self.flow;
        let is_recent = flow.has(flag::SEEN[side]) && self.now < flow.seen + SECOND;
        let has_changed_nodes = side == FROM_ENDPOINT && self.state.has_replies_elsewhere;
        let has_sign = flow.has(flag::FIN[1 - side]) || has_changed_nodes;
        flow.has(flag::ABORTED) && is_recent && has_sign && self.peers.is_shared(flow)
    }

    fn log(&mut self, reason: Reason) {
        let (reason, last_known) = self
            .explain_reset(reason)
            .map_or((reason, None), |(reason, time)| (reason, Some(time)));
        // The lost node may have seen the rest of its handshake.
        if last_known.is_some() && self.state.listing == Listing::Unlisted {
            self.resume();
        }
        let flow = &*self.flow;
        // After a FIN that only a lost node has seen, the next segment's number adds one to the count.
        let may_lack_fin =
            flow.is_tcp() && (last_known.is_some() && reason == Reason::EndNotSeen || self.lacks_reports());
        let bytes = [FROM_CLIENT, FROM_ENDPOINT].map(|side| {
            let may_lack_fin = may_lack_fin || self.may_await_fin(side);
            flow.bytes[side].saturating_sub((may_lack_fin && !flow.has(flag::FIN[side])).into())
        });
        let until = |end: i64| Duration::from_nanos(u64::try_from(end - flow.created).unwrap_or(0));
        self.emit(Command::Log(End {
            reason,
            was_listed: self.state.listing == Listing::Listed,
            duration: last_known.map(until).or(lifetime::duration(flow, reason)),
            bytes,
        }));
        self.state.listing = Listing::Unlisted;
        self.state.role = self.state.role.without_order();
    }
}
