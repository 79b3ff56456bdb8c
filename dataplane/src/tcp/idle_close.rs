//! Closes a connection between two requests.

use guideway_accounting::IdleSession;

use crate::core::close_reason::CloseReason;
use crate::core::session::{Half, Side, State};
use crate::core::slab::Key;
use crate::io::sockets::{repair, tcp_info};
use crate::tcp::record::Record;
use crate::tcp::sessions::Sessions;

/// The client may be delaying its ACK for this much of an answer, which the kernel retransmits after the close if need be. With more
/// it is still receiving, and any segment with data from it would reset the rest.
const UNACKNOWLEDGED_BYTES: u64 = 64 << 10;

impl Record {
    /// Whether the endpoint has sent the last data or its FIN, and all of that is passed on.
    pub(super) fn is_answered(&self) -> bool {
        let State::Relaying { halves, .. } = self.machine.state() else {
            return false;
        };
        let is_passing = |half: &Half| matches!(half, Half::Sending { .. } | Half::Draining { .. });
        !halves.iter().any(is_passing) && (halves[Side::Endpoint.index()] == Half::Ended || !self.stats.is_requested())
    }

    /// Whether the kernel holds no data that a close would lose.
    fn are_sockets_quiet(&self) -> bool {
        let sockets = self.sockets();
        let mut both = [sockets.client].into_iter().chain(sockets.endpoint);
        both.all(|socket| repair::unread(socket) == 0)
            && tcp_info::unacknowledged(sockets.client) <= UNACKNOWLEDGED_BYTES
    }
}

impl Sessions {
    /// Closes a session with FINs if it is still idle, and returns whether it did. Only this thread relays, so no request passes
    /// in between.
    pub(crate) fn close_idle(&mut self, key: Key, session: &IdleSession, reason: CloseReason) -> bool {
        let is_idle = self.listing().row(key).is_some_and(|row| session.is_still_idle(&row));
        let Some(record) = self.records.get_mut(key).filter(|_| is_idle) else {
            return false;
        };
        if record.uring.is_some() {
            // The ring may have received a request already. The next attempt finds the session in epoll.
            self.streams.demote(&mut self.records, key, None);
            return false;
        }
        if !record.are_sockets_quiet() {
            return false;
        }
        let ops = record.machine.finish(reason);
        self.run(key, ops);
        true
    }
}
