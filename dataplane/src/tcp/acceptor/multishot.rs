//! Multishot accept through io_uring during bursts of connections.
//!
//! Multishot accept bypasses the capacity check. So it runs only while there are file descriptors for a full batch, and
//! is cancelled when the worker falls behind or a limit is reached. Connections accepted by then wait here in order.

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

/// Multishot mode ends after this long without a burst.
const CALM: Duration = Duration::from_millis(20);

/// The state of a listening socket that accepts through the ring instead of epoll.
#[derive(Debug)]
pub(super) struct MultishotAccept {
    stage: Stage,
    /// The time of the last burst; `None` once cancellation is requested.
    crowded: Option<Micros>,
    /// Accepted connections that have no session yet.
    pub(super) waiting: VecDeque<OwnedFd>,
}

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
    /// Resets pending connections, as the kernel does when a listening socket closes.
    fn drop(&mut self) {
        self.waiting.iter().for_each(sockets::reset_on_close);
    }
}

impl Acceptors {
    /// Switches a socket to multishot accept if `count` connections make a burst.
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

    pub(crate) fn has_rush(&self) -> bool {
        !self.rushed.is_empty()
    }

    /// Whether the worker has to wait in the ring.
    pub(crate) fn waits_in_ring(&self) -> bool {
        self.rushed
            .iter()
            .filter_map(|place| self.rush(*place))
            .any(MultishotAccept::is_in_ring)
    }

    /// Whether accepted connections are ready to become sessions.
    pub(crate) fn has_waiting(&self) -> bool {
        self.rushed.iter().any(|place| self.due(*place) > 0)
    }

    /// Starts sessions for the connections that the ring has accepted.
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
                    // A persistent error recurs in the accept system call, and is handled there.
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

    /// Starts or cancels multishot accepts, and returns finished sockets to epoll.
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
                    // The submission queue may be full in every round, so the cancellation cannot wait.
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

    /// Cancels multishot accept on the sockets that will close; returns `false` until all have stopped.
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

    /// The number of pending connections to start in this round.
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

/// Whether there are file descriptors for a full multishot batch on every worker.
fn has_descriptors(shared: &Shared) -> bool {
    shared.descriptors.spare() >= shared.seats.len() as u64 * u64::from(Ring::MOST_ACCEPTED)
}
