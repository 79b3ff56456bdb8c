//! A visit of the sweep: takes a flow over, counts it, and decides whether it ends and when the peers hear of it.

use super::close::{Answers, Start};
use super::role::Role;
use super::stage::{Listing, Open, OpenOutcome};
use super::step::Step;
use super::{Peers, from_tenths};
use crate::abi::{Code, FROM_CLIENT, FROM_ENDPOINT, flag};
use crate::lifetime::{self, FlowSettings, SECOND, Situation, Verdict};
use crate::session::Event;

/// An active flow is looked at this often, and an idle one at least at the longer interval.
const ACTIVE_INTERVAL: i64 = SECOND;
const IDLE_INTERVAL: i64 = 60 * SECOND;
/// The carrier decides on the idle timeout, so it must hear of other nodes' packets this soon.
const REPLICA_REPORT_INTERVAL: i64 = SECOND / 2;
/// A flow this young when its carrier is lost may not have reached every node.
pub(super) const YOUNG: i64 = 15 * SECOND;

impl<P: Peers> Step<'_, Open, P> {
    pub(super) fn visit(&mut self, before: u32, settings: &FlowSettings, situation: &Situation) -> OpenOutcome {
        let is_active = before & flag::ANY_ACTIVE != 0;
        self.state.has_news |= is_active;
        self.state.is_quiet = !is_active;
        if self.flow.is_open() {
            self.follow_open_flow(before);
        }
        let start = self.account(before);
        if self.flow.has(flag::UNLINKED) {
            return self.end_replaced(start);
        }
        self.check_for_gaps();
        if let Role::Claimant { ends_by_silence, .. } | Role::Creator { ends_by_silence } = &mut self.state.role {
            *ends_by_silence = lifetime::is_half_closed(self.flow);
        }
        let order = self.state.role.order();
        let situation = Situation {
            is_carrier: self.state.role.is_carrier(),
            ..*situation
        };
        let verdict = match order {
            Some(reason) if situation.is_carrier => Verdict::Close(reason),
            _ => lifetime::judge(self.flow, settings, &situation),
        };
        let is_demanded = order.or(settings.gone).is_some();
        let due = match verdict {
            Verdict::Forget => {
                self.operate(Code::Unlink);
                return OpenOutcome::Open;
            }
            // A node that stops leaves its flows to the peers, which could not tell whether it has logged one.
            Verdict::Close(_) if self.peers.receipts().is_retiring && !is_demanded => self.now + ACTIVE_INTERVAL,
            Verdict::Close(reason) => match self.collect_answers() {
                Answers::Complete => {
                    self.close(reason, start);
                    return OpenOutcome::Closed;
                }
                Answers::Awaited => self.now,
            },
            Verdict::Keep(due) => due,
        };
        let interval = if is_active || order.is_some() {
            ACTIVE_INTERVAL
        } else {
            IDLE_INTERVAL
        };
        let report_due = self.replicate(before, settings);
        self.visit_at(due.min(self.now + interval).min(report_due));
        OpenOutcome::Open
    }

    fn follow_open_flow(&mut self, before: u32) {
        if self.may_claim()
            && (before & flag::ACTIVE[FROM_CLIENT] != 0
                || self.state.role.order().is_some()
                || self.peers.adopts(self.flow))
        {
            self.claim();
        }
        // Its SYN-ACK has passed another node.
        if lifetime::completes_handshake(self.flow, self.now, || {
            self.peers.may_miss_replies(self.flow) || self.lacks_reports()
        }) {
            self.flow.flags &= !(flag::HALF_OPEN | flag::UNVERIFIED_ACK);
            self.operate(Code::Establish);
            self.publish();
        }
        // The peers hear of a flow that was created under pressure once its client has proved real. An endpoint answers a spoofed
        // datagram too.
        if self.flow.has(flag::UNREPLICATED) && self.flow.is_assured() && self.flow.packets[FROM_CLIENT] > 1 {
            self.flow.flags &= !flag::UNREPLICATED;
            self.publish();
        }
    }

    /// Reports a session's start, its bytes, and that it has come or gone.
    fn account(&mut self, before: u32) -> Start {
        let mut start = Start::NotInThisStep;
        if !self.flow.is_session() {
            return start;
        }
        let is_established = !self.flow.has(flag::HALF_OPEN);
        let is_carried = self.state.role.is_carrier();
        match self.state.listing {
            Listing::New if is_established => {
                self.state.listing = Listing::Listed;
                self.report_opened();
                start = Start::InThisStep;
            }
            Listing::Unlisted if is_established && is_carried => self.resume(),
            Listing::New | Listing::Unlisted | Listing::Listed => {}
        }
        let new_bytes = self.report_new_bytes();
        self.measure(new_bytes);
        if !is_carried && self.state.listing == Listing::Listed {
            (self.state.listing, self.state.meter) = (Listing::Unlisted, None);
            self.report(Event::Released);
        }
        // Passive health checks hear of a refusal, and of a reply through another node.
        if is_carried && before & flag::CHANGED != 0 && !self.flow.is_tcp() {
            if self.flow.has(flag::REFUSED) {
                self.report(Event::Unreachable);
            } else if self.flow.packets[FROM_ENDPOINT] > 0 && !self.flow.has(flag::SEEN[FROM_ENDPOINT]) {
                self.report(Event::Answered);
            }
        }
        start
    }

    pub(super) fn resume(&mut self) {
        self.state.listing = Listing::Listed;
        self.report(Event::Resumed);
        self.operate(Code::Adopt);
    }

    /// Publishes the flow if the peers need to hear of it. Returns when that is due next.
    fn replicate(&mut self, before: u32, settings: &FlowSettings) -> i64 {
        let is_orphan = self.now < self.flow.created + YOUNG && self.peers.is_lost(self.flow.carrier);
        if is_orphan && !self.state.is_relayed {
            self.state.is_relayed = true;
            self.publish();
        }
        if !self.state.has_news || self.flow.has(flag::UNREPLICATED) {
            return i64::MAX;
        }
        let interval = match self.state.role {
            Role::Replica | Role::Deferring { .. } => settings.report_interval().min(REPLICA_REPORT_INTERVAL),
            Role::Claimant { .. } | Role::Creator { .. } => settings.report_interval(),
        };
        let due = from_tenths(self.state.published) + interval;
        let has_changed = before & flag::CHANGED != 0 && before & flag::ANY_ACTIVE != 0;
        if has_changed || self.state.published == 0 || self.now >= due || self.peers.receipts().is_retiring {
            self.publish();
            return i64::MAX;
        }
        due
    }
}
