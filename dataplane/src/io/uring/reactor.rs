//! A worker's io_uring, with its completions sorted for the TCP and UDP code that borrows it.

use std::os::fd::OwnedFd;
use std::time::Duration;

use metrics::Counter;
use rustix::io::Errno;

use crate::io::token::Token;
use crate::io::uring::{Completion, Metadata, Ring};

/// A ring and the completions that were taken from it.
#[derive(Debug)]
pub(crate) struct Reactor {
    pub(crate) ring: Ring,
    /// Completions of UDP sockets.
    pub(crate) pending: Vec<Completion>,
    /// Completions of TCP connections.
    pub(crate) streams: Vec<Completion>,
    /// UDP sends that failed.
    pub(crate) failed: Vec<(u32, Errno)>,
    watch: Watch,
    /// Receives that stopped for lack of buffers.
    exhausted: Counter,
}

/// The state of the ring's poll on the epoll instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Watch {
    Unarmed,
    Armed,
    /// It has events.
    Ready,
}

impl Reactor {
    pub(crate) fn new(ring: Ring, exhausted: Counter) -> Reactor {
        Reactor {
            ring,
            pending: Vec::new(),
            streams: Vec::new(),
            failed: Vec::new(),
            watch: Watch::Unarmed,
            exhausted,
        }
    }

    /// Whether a completion is yet to be handled.
    pub(crate) fn has_completions(&self) -> bool {
        !self.pending.is_empty() || !self.streams.is_empty() || self.ring.has_accepted()
    }

    /// Submits what is queued and waits, at most this long, for a completion or an event in `epoll`.
    pub(crate) fn wait(&mut self, epoll: &OwnedFd, longest: Duration) {
        if self.watch == Watch::Unarmed {
            while self.ring.watch(epoll, Token::Wake.encode()).is_err() {
                self.enter();
            }
            self.watch = Watch::Armed;
        }
        // The ring may have been entered in the middle of the round, and have reported something then.
        let has_come = self.watch == Watch::Ready || self.has_completions();
        self.enter_for(if has_come { Duration::ZERO } else { longest });
    }

    /// Whether the epoll instance has events; true once for each time that the ring reports it.
    pub(crate) fn take_epoll_ready(&mut self) -> bool {
        let is_ready = self.watch == Watch::Ready;
        if is_ready {
            self.watch = Watch::Unarmed;
        }
        is_ready
    }

    /// Submits queued operations and reaps completions.
    pub(crate) fn enter(&mut self) {
        self.enter_for(Duration::ZERO);
    }

    /// Submits, and waits up to `longest` for a completion.
    pub(crate) fn enter_for(&mut self, longest: Duration) {
        self.ring.enter(longest);
        self.reap();
        while self.ring.queued() > 0 {
            self.ring.enter(Duration::ZERO);
            self.reap();
        }
    }

    fn reap(&mut self) {
        let first = self.pending.len();
        self.ring.reap(&mut self.pending);
        let (failed, watch, exhausted) = (&mut self.failed, &mut self.watch, &self.exhausted);
        let streams = &mut self.streams;
        let is_own = |completion: &mut Completion| match Token::decode(completion.user_data) {
            Token::Sent(number) => {
                failed.extend(completion.result.err().map(|errno| (number, errno)));
                true
            }
            Token::Wake => {
                *watch = Watch::Ready;
                true
            }
            Token::Session(..) | Token::Relayed(_) => {
                streams.push(*completion);
                true
            }
            _ => {
                if completion.result == Err(Errno::NOBUFS) {
                    exhausted.increment(1);
                }
                false
            }
        };
        self.pending.extract_if(first.., is_own).for_each(drop);
    }

    /// Queues a multishot receive, submitting first if the queue is full.
    pub(crate) fn receive(&mut self, socket: &OwnedFd, metadata: Metadata, user_data: u64) {
        while self.ring.receive(socket, metadata, user_data).is_err() {
            self.enter();
        }
    }

    pub(crate) fn cancel(&mut self, user_data: u64) {
        while self.ring.cancel(user_data).is_err() {
            self.enter();
        }
    }
}
