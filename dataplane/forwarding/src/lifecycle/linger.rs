//! A closed flow: its last bytes are counted, and its mapping stays for late packets.

use super::doubt::lacks_reports;
use super::stage::{Closed, ClosedOutcome, Listing};
use super::step::Step;
use super::{Command, Event, Peers, from_tenths, next_tenth};
use crate::abi::{Code, Flow, flag};
use crate::{lifetime, session};

impl<P: Peers> Step<'_, Closed, P> {
    pub(super) fn handle(mut self, event: Event<'_>) -> ClosedOutcome {
        match event {
            Event::Visit { before, situation, .. } => self.visit(before, situation.longest_linger),
            Event::Linger { longest } => self.linger(longest),
            Event::Report { remote, .. } => {
                self.repeat_close(remote);
                ClosedOutcome::Unchanged
            }
            Event::Reset(_) | Event::Timer | Event::Close(_) | Event::Shutdown => ClosedOutcome::Unchanged,
        }
    }

    fn visit(&mut self, before: u32, longest_linger: Option<i64>) -> ClosedOutcome {
        self.state.is_quiet = before & flag::ANY_ACTIVE == 0;
        if self.flow.is_session() {
            self.account();
        }
        if self.flow.has(flag::UNLINKED) {
            return ClosedOutcome::Unlinked;
        }
        self.linger(longest_linger)
    }

    /// A peer may have closed the session even before this node saw its handshake.
    fn account(&mut self) {
        if self.state.listing == Listing::New && !self.flow.has(flag::HALF_OPEN) {
            self.state.listing = Listing::Listed;
            self.report_opened();
        }
        self.report_new_bytes();
        if self.state.listing == Listing::Listed {
            self.state.listing = Listing::Unlisted;
            self.report(session::Event::Released);
        }
    }

    fn linger(&mut self, longest: Option<i64>) -> ClosedOutcome {
        let end = lifetime::end_of_linger(self.flow, from_tenths(self.state.since), longest);
        if self.now >= end {
            self.operate(Code::Unlink);
        }
        self.state.due = next_tenth(end);
        ClosedOutcome::Lingering
    }

    /// The carrier may have been lost before every peer had read its close.
    fn repeat_close(&mut self, remote: &Flow) {
        if remote.is_open()
            && self.flow.is_closed_for_good()
            && lacks_reports(self.flow, self.state.began_on_lost_peer, self.peers)
        {
            self.emit(Command::Publish);
        }
    }
}
