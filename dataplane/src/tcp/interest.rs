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
    None,
    /// Data, EOF and errors.
    Read,
    /// Also writability.
    ReadWrite,
}

impl Port {
    /// Raises the epoll interest to at least `wanted`.
    pub(super) fn watch(&mut self, epoll: &OwnedFd, token: Token, wanted: Interest) -> Result<(), Errno> {
        if wanted <= self.watched {
            return Ok(());
        }
        let mut events = ARRIVALS;
        events.set(EventFlags::OUT, wanted == Interest::ReadWrite);
        let data = EventData::new_u64(token.encode());
        match self.watched {
            Interest::None => epoll::add(epoll, &self.socket, data, events)?,
            Interest::Read | Interest::ReadWrite => epoll::modify(epoll, &self.socket, data, events)?,
        }
        self.watched = wanted;
        Ok(())
    }

    /// Removes the socket from epoll.
    pub(super) fn unwatch(&mut self, epoll: &OwnedFd) -> Result<(), Errno> {
        match std::mem::replace(&mut self.watched, Interest::None) {
            Interest::None => Ok(()),
            Interest::Read | Interest::ReadWrite => epoll::delete(epoll, &self.socket),
        }
    }
}
