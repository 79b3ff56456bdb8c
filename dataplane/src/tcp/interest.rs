//! Epoll interest of a session's sockets.

use std::os::fd::OwnedFd;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use crate::io::token::Token;
use crate::tcp::record::Port;

const ARRIVALS: EventFlags = EventFlags::IN
    .union(EventFlags::RDHUP)
    .union(EventFlags::PRI)
    .union(EventFlags::ET);

/// A socket's epoll interest, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Interest {
    /// Not registered: the socket is in the ring, or may move there at the end of the round.
    Not,
    /// Data, EOF and errors.
    Arrivals,
    /// Also writability.
    Room,
}

impl Port {
    /// Raises the epoll interest to at least `wanted`.
    pub(super) fn watch(&mut self, epoll: &OwnedFd, token: Token, wanted: Interest) -> Result<(), Errno> {
        if wanted <= self.watched {
            return Ok(());
        }
        let mut events = ARRIVALS;
        events.set(EventFlags::OUT, wanted == Interest::Room);
        let data = EventData::new_u64(token.encode());
        match self.watched {
            Interest::Not => epoll::add(epoll, &self.socket, data, events)?,
            Interest::Arrivals | Interest::Room => epoll::modify(epoll, &self.socket, data, events)?,
        }
        self.watched = wanted;
        Ok(())
    }

    /// Removes the socket from epoll.
    pub(super) fn unwatch(&mut self, epoll: &OwnedFd) -> Result<(), Errno> {
        match std::mem::replace(&mut self.watched, Interest::Not) {
            Interest::Not => Ok(()),
            Interest::Arrivals | Interest::Room => epoll::delete(epoll, &self.socket),
        }
    }
}
