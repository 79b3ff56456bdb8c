//! Multishot accept through io_uring during bursts of connections.
//!
//! Multishot accept bypasses the capacity check. So it runs only while there are file descriptors for a full batch, and
//! is cancelled when the worker falls behind or a limit is reached. Connections accepted by then wait here in order.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::time::Duration;

use guideway_plan::node::SocketKey;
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
const BURST_TIMEOUT: Duration = Duration::from_millis(20);

/// The state of a listening socket that accepts through the ring instead of epoll.
#[derive(Debug)]
pub(super) struct MultishotAccept {
    stage: Stage,
    /// The time of the last burst; `None` once cancellation is requested.
    last_burst: Option<Micros>,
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

    fn should_continue(&self, sessions: &Sessions) -> bool {
        let is_recent =
            |last_burst| sessions.clock.now().since(last_burst) < BURST_TIMEOUT || sessions.streams.always_uses_ring();
        self.last_burst.is_some_and(is_recent)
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
    pub(super) fn consider(&mut self, index: u32, count: usize, sessions: &Sessions) {
        if let Some(Some(acceptor)) = self.sockets.get_mut(index as usize)
            && acceptor.multishot.is_none()
            && sessions.streams.is_burst(count)
            && has_descriptors(&self.shared)
        {
            acceptor.multishot = Some(MultishotAccept {
                stage: Stage::Wanted,
                last_burst: Some(sessions.clock.now()),
                waiting: VecDeque::new(),
            });
            self.multishot_indexes.push(index);
            self.watch(index, EventFlags::empty());
        }
    }

    pub(crate) fn has_multishot(&self) -> bool {
        !self.multishot_indexes.is_empty()
    }

    /// Whether the worker has to wait in the ring.
    pub(crate) fn waits_in_ring(&self) -> bool {
        self.multishot_indexes
            .iter()
            .filter_map(|index| self.multishot(*index))
            .any(MultishotAccept::is_in_ring)
    }

    /// Whether accepted connections are ready to become sessions.
    pub(crate) fn has_waiting(&self) -> bool {
        self.multishot_indexes.iter().any(|index| self.due(*index) > 0)
    }

    /// Starts sessions for the connections that the ring has accepted.
    #[inline(never)]
    pub(crate) fn handle_completions(&mut self, ring: &mut Ring, sessions: &mut Sessions) {
        for accepted in ring.accepted() {
            if let Token::Listener(index) = Token::decode(accepted.user_data)
                && let Some(Some(acceptor)) = self.sockets.get_mut(index as usize)
                && let Some(multishot) = &mut acceptor.multishot
            {
                match accepted.socket {
                    Ok(socket) => multishot.waiting.push_back(socket),
                    Err(Errno::CANCELED) => {}
                    // A persistent error recurs in the accept system call, and is handled there.
                    Err(errno) => self.shared.metrics.accept_error(errno),
                }
                if !accepted.more {
                    multishot.stage = Stage::Over;
                    self.shared.metrics.ring_listeners.decrement(1.0);
                }
            }
        }
        for position in 0..self.multishot_indexes.len() {
            self.take_due(self.multishot_indexes[position], sessions);
        }
    }

    /// Starts or cancels multishot accepts, and returns finished sockets to epoll.
    #[inline(never)]
    pub(crate) fn queue_submissions(&mut self, ring: &mut Ring, sessions: &Sessions) {
        for position in (0..self.multishot_indexes.len()).rev() {
            let index = self.multishot_indexes[position];
            let Some(Some(acceptor)) = self.sockets.get_mut(index as usize) else {
                continue;
            };
            let Some(multishot) = &mut acceptor.multishot else {
                continue;
            };
            let user_data = Token::Listener(index).encode();
            let should_continue = multishot.should_continue(sessions) && has_descriptors(&self.shared);
            multishot.stage = match multishot.stage {
                Stage::Wanted if should_continue && ring.accept(&acceptor.socket, user_data).is_ok() => {
                    self.shared.metrics.ring_listeners.increment(1.0);
                    Stage::Accepting
                }
                Stage::Wanted => Stage::Over,
                Stage::Accepting if !should_continue => {
                    // The submission queue may be full in every round, so the cancellation cannot wait.
                    ring.make_room(1);
                    ring.cancel(user_data).map_or(Stage::Accepting, |()| Stage::Cancelled)
                }
                stage => stage,
            };
            if multishot.stage == Stage::Over && multishot.waiting.is_empty() {
                acceptor.multishot = None;
                self.multishot_indexes.swap_remove(position);
                if !self.is_paused(index) {
                    self.watch(index, EventFlags::IN);
                }
            }
        }
    }

    /// Cancels multishot accept on the sockets that will close; returns `false` until all have stopped.
    pub(crate) fn cancel_multishot(&mut self, closes: impl Fn(SocketKey) -> bool) -> bool {
        let mut all_stopped = true;
        for index in &self.multishot_indexes {
            if let Some(Some(acceptor)) = self.sockets.get_mut(*index as usize)
                && let Some(multishot) = acceptor.multishot.as_mut().filter(|_| closes(acceptor.key))
            {
                multishot.last_burst = None;
                all_stopped &= !multishot.is_in_ring();
            }
        }
        all_stopped
    }

    pub(super) fn multishot(&self, index: u32) -> Option<&MultishotAccept> {
        self.sockets.get(index as usize)?.as_ref()?.multishot.as_ref()
    }

    /// The number of pending connections to start in this round.
    fn due(&self, index: u32) -> usize {
        let multishot = self.multishot(index).filter(|_| !self.is_paused(index));
        multishot.map_or(0, |multishot| multishot.waiting.len().min(BATCH))
    }

    fn take_due(&mut self, index: u32, sessions: &mut Sessions) {
        let due = self.due(index);
        let Some(Some(acceptor)) = self.sockets.get_mut(index as usize) else {
            return;
        };
        let (end, _) = if acceptor
            .multishot
            .as_ref()
            .is_some_and(|multishot| multishot.should_continue(sessions))
        {
            sessions.in_burst(|sessions| take(&self.shared, acceptor, due, sessions))
        } else {
            take(&self.shared, acceptor, due, sessions)
        };
        match &mut acceptor.multishot {
            Some(multishot) if !multishot.waiting.is_empty() => {
                if multishot.last_burst.take().is_some() {
                    self.shared.metrics.ring_accepts_recalled.increment(1);
                }
            }
            Some(multishot) if sessions.streams.is_burst(due) => {
                multishot.last_burst = multishot.last_burst.and(Some(sessions.clock.now()))
            }
            Some(_) | None => {}
        }
        self.pause_after(index, end, sessions.clock.now());
    }
}

/// Whether there are file descriptors for a full multishot batch on every worker.
fn has_descriptors(shared: &Shared) -> bool {
    shared.descriptors.spare() >= shared.workers.len() as u64 * u64::from(Ring::MOST_ACCEPTED)
}
