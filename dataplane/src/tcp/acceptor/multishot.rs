//! Multishot accept through io_uring during bursts of connections.
//!
//! The ring takes whoever waits, without asking whether there may be one more session. So it accepts only while there are
//! descriptors for all that one call can bring, and is recalled as soon as the thread does not keep up or a limit is met. Those
//! it has brought by then wait here, in their order, as the others do in the kernel's queue.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::time::Duration;

use guideway_model::node::SocketKey;
use rustix::event::epoll::EventFlags;
use rustix::io::Errno;

use super::{Acceptors, BATCH, take};
use crate::core::time::Micros;
use crate::io::sockets;
use crate::io::token::Token;
use crate::io::uring::Ring;
use crate::state::Shared;
use crate::tcp::sessions::Sessions;

/// A rush is over when there has been no crowd for so long.
const CALM: Duration = Duration::from_millis(20);

/// What a listening socket has while readiness events say nothing of it.
#[derive(Debug)]
pub(super) struct MultishotAccept {
    stage: Stage,
    /// When the last crowd came; `None` once it is recalled.
    crowded: Option<Micros>,
    /// Accepted, and no sessions yet.
    pub(super) waiting: VecDeque<OwnedFd>,
}

/// How far the ring's accept is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Wanted,
    Accepting,
    Cancelled,
    Over,
}

impl MultishotAccept {
    fn is_in_ring(&self) -> bool {
        matches!(self.stage, Stage::Accepting | Stage::Cancelled)
    }

    fn goes_on(&self, sessions: &Sessions) -> bool {
        let is_recent = |crowded| sessions.clock.now().since(crowded) < CALM || sessions.streams.is_all_for_ring();
        self.crowded.is_some_and(is_recent)
    }
}

impl Drop for MultishotAccept {
    /// As the kernel does to those in the queue of a listening socket that is closed.
    fn drop(&mut self) {
        self.waiting.iter().for_each(sockets::reset_on_close);
    }
}

impl Acceptors {
    /// So many clients were all that waited at a socket: the ring accepts the next ones if they were a crowd.
    pub(super) fn consider(&mut self, place: u32, count: usize, sessions: &Sessions) {
        if let Some(Some(acceptor)) = self.places.get_mut(place as usize)
            && acceptor.rush.is_none()
            && sessions.streams.is_crowd(count)
            && has_descriptors(&self.shared)
        {
            acceptor.rush = Some(MultishotAccept {
                stage: Stage::Wanted,
                crowded: Some(sessions.clock.now()),
                waiting: VecDeque::new(),
            });
            self.rushed.push(place);
            self.watch(place, EventFlags::empty());
        }
    }

    /// Whether any socket has a rush.
    pub(crate) fn has_rush(&self) -> bool {
        !self.rushed.is_empty()
    }

    /// Whether the thread has to wait in the ring.
    pub(crate) fn waits_in_ring(&self) -> bool {
        self.rushed
            .iter()
            .filter_map(|place| self.rush(*place))
            .any(MultishotAccept::is_in_ring)
    }

    /// Whether connections can be taken in at once.
    pub(crate) fn has_waiting(&self) -> bool {
        self.rushed.iter().any(|place| self.due(*place) > 0)
    }

    /// Takes in what the ring has accepted.
    #[inline(never)]
    pub(crate) fn carry(&mut self, ring: &mut Ring, sessions: &mut Sessions) {
        for accepted in ring.accepted() {
            if let Token::Listener(place) = Token::decode(accepted.word)
                && let Some(Some(acceptor)) = self.places.get_mut(place as usize)
                && let Some(rush) = &mut acceptor.rush
            {
                match accepted.socket {
                    Ok(socket) => rush.waiting.push_back(socket),
                    Err(Errno::CANCELED) => {}
                    // A failure that lasts is met again by a system call, and dealt with there.
                    Err(errno) => self.shared.metrics.accept_error(errno),
                }
                if !accepted.more {
                    rush.stage = Stage::Over;
                    self.shared.metrics.ring_listeners.decrement(1.0);
                }
            }
        }
        for index in 0..self.rushed.len() {
            self.take_due(self.rushed[index], sessions);
        }
    }

    /// Asks the ring to accept, or to stop it, and gives sockets back to readiness events whose rush is over.
    #[inline(never)]
    pub(crate) fn hand_over(&mut self, ring: &mut Ring, sessions: &Sessions) {
        for index in (0..self.rushed.len()).rev() {
            let place = self.rushed[index];
            let Some(Some(acceptor)) = self.places.get_mut(place as usize) else {
                continue;
            };
            let Some(rush) = &mut acceptor.rush else { continue };
            let word = Token::Listener(place).encode();
            let goes_on = rush.goes_on(sessions) && has_descriptors(&self.shared);
            rush.stage = match rush.stage {
                Stage::Wanted if goes_on && ring.accept(&acceptor.socket, word).is_ok() => {
                    self.shared.metrics.ring_listeners.increment(1.0);
                    Stage::Accepting
                }
                Stage::Wanted => Stage::Over,
                Stage::Accepting if !goes_on => {
                    // It cannot wait for a round in which others leave room: there may be none.
                    ring.make_room(1);
                    ring.cancel(word).map_or(Stage::Accepting, |()| Stage::Cancelled)
                }
                stage => stage,
            };
            if rush.stage == Stage::Over && rush.waiting.is_empty() {
                acceptor.rush = None;
                self.rushed.swap_remove(index);
                if !self.is_paused(place) {
                    self.watch(place, EventFlags::IN);
                }
            }
        }
    }

    /// Takes the sockets that are to be closed back from the ring; `false` until all of them are back.
    pub(crate) fn recall(&mut self, closes: impl Fn(SocketKey) -> bool) -> bool {
        let mut are_back = true;
        for place in &self.rushed {
            if let Some(Some(acceptor)) = self.places.get_mut(*place as usize)
                && let Some(rush) = acceptor.rush.as_mut().filter(|_| closes(acceptor.key))
            {
                rush.crowded = None;
                are_back &= !rush.is_in_ring();
            }
        }
        are_back
    }

    pub(super) fn rush(&self, place: u32) -> Option<&MultishotAccept> {
        self.places.get(place as usize)?.as_ref()?.rush.as_ref()
    }

    /// Connections of a socket that are to be taken in within one round.
    fn due(&self, place: u32) -> usize {
        let rush = self.rush(place).filter(|_| !self.is_paused(place));
        rush.map_or(0, |rush| rush.waiting.len().min(BATCH))
    }

    fn take_due(&mut self, place: u32, sessions: &mut Sessions) {
        let due = self.due(place);
        let Some(Some(acceptor)) = self.places.get_mut(place as usize) else {
            return;
        };
        let (taken, _) = if acceptor.rush.as_ref().is_some_and(|rush| rush.goes_on(sessions)) {
            sessions.in_rush(|sessions| take(&self.shared, acceptor, due, sessions))
        } else {
            take(&self.shared, acceptor, due, sessions)
        };
        match &mut acceptor.rush {
            Some(rush) if !rush.waiting.is_empty() => {
                if rush.crowded.take().is_some() {
                    self.shared.metrics.ring_accepts_recalled.increment(1);
                }
            }
            Some(rush) if sessions.streams.is_crowd(due) => rush.crowded = rush.crowded.and(Some(sessions.clock.now())),
            Some(_) | None => {}
        }
        self.pause_after(place, taken, sessions.clock.now());
    }
}

/// Whether the rings of all threads may accept as many as they can at once.
fn has_descriptors(shared: &Shared) -> bool {
    shared.descriptors.spare() >= shared.seats.len() as u64 * u64::from(Ring::MOST_ACCEPTED)
}
