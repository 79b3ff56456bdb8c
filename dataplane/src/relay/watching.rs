//! What the epoll instance tells of the sockets of a session.

use std::os::fd::OwnedFd;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use crate::relay::record::Port;
use crate::relay::token::Token;

const ARRIVALS: EventFlags = EventFlags::IN
    .union(EventFlags::RDHUP)
    .union(EventFlags::PRI)
    .union(EventFlags::ET);

/// What a socket is watched for, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watched {
    /// Nothing: the ring has it, or may get it at the end of the round.
    Not,
    /// Bytes, an end, a failure.
    Arrivals,
    /// Those, and room to send.
    Room,
}

impl Port {
    /// Has events with `token` tell this much at least.
    pub(super) fn watch(&mut self, epoll: &OwnedFd, token: Token, wanted: Watched) -> Result<(), Errno> {
        if wanted <= self.watched {
            return Ok(());
        }
        let mut events = ARRIVALS;
        events.set(EventFlags::OUT, wanted == Watched::Room);
        let data = EventData::new_u64(token.encode());
        match self.watched {
            Watched::Not => epoll::add(epoll, &self.socket, data, events)?,
            Watched::Arrivals | Watched::Room => epoll::modify(epoll, &self.socket, data, events)?,
        }
        self.watched = wanted;
        Ok(())
    }

    /// Has events tell nothing more.
    pub(super) fn unwatch(&mut self, epoll: &OwnedFd) -> Result<(), Errno> {
        match std::mem::replace(&mut self.watched, Watched::Not) {
            Watched::Not => Ok(()),
            Watched::Arrivals | Watched::Room => epoll::delete(epoll, &self.socket),
        }
    }
}
