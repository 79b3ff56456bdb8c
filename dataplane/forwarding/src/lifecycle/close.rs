//! Ends a flow that this node carries, with the reason and the counts that some node has seen.

use std::time::Duration;

use super::{Command, End, Listing, Peers, Phase, Role, Step, tenths};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, flag, mode};
use crate::lifetime::{self, SECOND};
use crate::session::{Event, Reason};

impl<P: Peers> Step<'_, P> {
    /// Whether the flow may close now. If another node may have counts that nothing else shows, this asks for them first.
    pub(super) fn has_answers(&mut self) -> bool {
        let flow = &*self.flow;
        if !flow.is_session() || flow.has(flag::UNREPLICATED) {
            return true;
        }
        // Counts follow the sequence numbers, so two FINs make them complete.
        let has_both_fins = flow.has(flag::FIN[FROM_CLIENT]) && flow.has(flag::FIN[FROM_ENDPOINT]);
        let is_cut_short =
            flow.has(flag::RST[FROM_CLIENT] | flag::RST[FROM_ENDPOINT] | flag::UNLINKED) && !has_both_fins;
        let is_acknowledged = !flow.has(flag::HALF_OPEN) || flow.has(flag::UNVERIFIED_ACK);
        let has_replies = flow.is_tcp() && flow.mapping.mode == mode::NAT && is_acknowledged;
        if is_cut_short && has_replies && self.life.phase != Phase::Ending && self.peers.is_shared(flow) {
            self.life.phase = Phase::Ending;
            self.await_answers();
            self.publish();
        }
        self.life.may_close(self.now, self.peers)
    }

    pub(super) fn close_on_request(&mut self, reason: Reason) {
        if !self.flow.is_open() {
            return;
        }
        if !self.flow.is_session() || self.life.may_close(self.now, self.peers) {
            return self.close(reason);
        }
        if self.life.order.is_none() {
            (self.life.order, self.life.asked) = (Some(reason), tenths(self.now) + 1);
            if self.life.role != Role::Replica || self.may_claim() {
                self.claim();
            }
        }
        self.visit_at(self.now);
        self.flow.flags |= flag::CHANGED;
    }

    /// The program has given the flow's tuple to a new connection, or has evicted it.
    pub(super) fn end_replaced(&mut self) {
        let flow = *self.flow;
        let seen = lifetime::ending(&flow).or(flow.has(flag::FIN[FROM_CLIENT]).then_some(Reason::ClientFin));
        if flow.has(flag::CLOSED) || flow.is_affinity_entry() {
            // There is nothing to report.
        } else if self.life.role == Role::Replica {
            // A connection that begins in the proxy has no flow that would replace the carrier's.
            if self.life.has_news && flow.is_tcp() {
                self.publish();
            }
        } else if !self.has_answers() {
            return self.visit_at(self.now);
        } else {
            self.close(match (flow.has(flag::REDISPATCHED), flow.is_tcp()) {
                (true, true) => Reason::ConnectFailed,
                (_, false) if flow.has(flag::EVICTED) => Reason::IdleTimeout,
                (_, false) => Reason::EndpointGone,
                (false, true) => seen.unwrap_or(Reason::EndNotSeen),
            });
        }
        self.life.free_soon(self.now);
    }

    /// Ends the session here and on the peers.
    pub(super) fn close(&mut self, reason: Reason) {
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
        self.commands.push(Command::StartLinger);
        self.publish();
        self.life.published = tenths(self.now);
        if (aborts || fails_client) && self.peers.holds(&flow) {
            self.commands.push(Command::ResetBothSides);
        }
        self.log(reason);
        if flow.has(flag::STICKY) {
            self.operate(Code::RefreshAffinity);
        }
        if !lingers {
            self.operate(Code::Unlink);
        } else if flow.has(flag::COUNTED) || !self.commands.contains(&Command::Report(Event::Opened)) {
            // Unless the flow is new, an earlier operation may be about to count it.
            self.operate(Code::Release);
        }
    }

    /// Leaves the flow as it is, because a node that this one cannot reach may take it over.
    pub(super) fn log_at_shutdown(&mut self) {
        if self.life.is_listed() {
            self.log(lifetime::ending(self.flow).unwrap_or(Reason::NodeShutdown));
        }
    }

    /// Whether a connection is aborted while a peer's report of this side's FIN may still be on its way. That takes a recent packet,
    /// and a sign that the connection was closing or that this side has changed nodes.
    fn may_await_fin(&self, side: usize) -> bool {
        let flow = &*self.flow;
        let is_recent = flow.has(flag::SEEN[side]) && self.now < flow.seen + SECOND;
        let has_changed_nodes = side == FROM_ENDPOINT && self.life.has_replies_elsewhere;
        let has_sign = flow.has(flag::FIN[1 - side]) || has_changed_nodes;
        flow.has(flag::ABORTED) && is_recent && has_sign && self.peers.is_shared(flow)
    }

    fn log(&mut self, reason: Reason) {
        let (reason, last_known) = self
            .explain_reset(reason)
            .map_or((reason, None), |(reason, time)| (reason, Some(time)));
        // The lost node may have seen the rest of its handshake.
        if last_known.is_some() && self.life.listing == Listing::Unlisted {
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
        self.commands.push(Command::Log(End {
            reason,
            was_listed: self.life.is_listed(),
            duration: last_known.map(until).or(lifetime::duration(flow, reason)),
            bytes,
        }));
        (self.life.listing, self.life.order) = (Listing::Unlisted, None);
    }
}
