//! Moves sessions from io_uring back to epoll.

use rustix::io::Errno;

use crate::core::session::{Event, Side};
use crate::core::slab::{Key, Slab};
use crate::state::Shared;
use crate::tcp::record::{Pending, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::uring::{RingRelay, Streams};

/// The maximum backoff exponent. Each demotion doubles the messages needed for promotion.
const MAX_BACKOFF: u8 = 5;
/// New sessions that bypass the ring after one that started there is demoted. A demotion costs more than the ring
/// saves, and the next sessions are probably alike: bulk transfers, distant endpoints or resets.
const BYPASSES: u16 = 16;
/// The cap on accumulated bypasses.
const MAX_BYPASSES: u16 = 1024;

/// The state of a demotion in progress.
#[derive(Debug, Default)]
pub(super) struct Demotion {
    /// The receives have been cancelled.
    pub(super) cancelled: bool,
    /// The event to deliver afterwards.
    pub(super) then: Option<Event>,
    /// Bytes received meanwhile, per direction.
    pub(super) buffered: [Vec<u8>; 2],
}

impl Streams {
    /// Starts demoting a session; `then` is delivered when that is done.
    pub(in crate::tcp) fn demote(&mut self, records: &mut Slab<Record>, key: Key, then: Option<Event>) {
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let Some(uring) = &mut record.uring else { return };
        match &mut uring.demoting {
            Some(demotion) => demotion.then = demotion.then.or(then),
            None => {
                uring.demoting = Some(Demotion {
                    then,
                    ..Demotion::default()
                });
                self.demoting.push(key);
                if std::mem::take(&mut record.promotion.started_in_ring) {
                    self.bypasses = (self.bypasses + BYPASSES).min(MAX_BYPASSES);
                }
            }
        }
    }

    /// Removes a session's ring state, and returns its demotion if one was in progress.
    pub(super) fn leave(&mut self, records: &mut Slab<Record>, key: Key) -> Option<Demotion> {
        let uring = records.get_mut(key)?.uring.take()?;
        self.count -= 1;
        self.starved.retain(|(other, _)| *other != key);
        uring.demoting
    }
}

impl RingRelay<'_> {
    /// Handles a failed or short send.
    pub(super) fn on_short_send(&mut self, number: u32, result: Result<u32, Errno>) {
        let Some(sending) = self.sessions.streams.sends.get(number as usize).copied() else {
            return;
        };
        let Some(record) = self.sessions.records.get_mut(sending.key) else {
            return;
        };
        let bytes = self.ring.stream(sending.buffer, sending.length);
        let half = sending.from.index();
        match result {
            Ok(_) | Err(Errno::AGAIN) => {
                let rest = bytes.get(result.unwrap_or(0) as usize..).unwrap_or_default();
                self.sessions.shared.take_buffer(&record.stats.listener, rest.len());
                record.pending[half] = Pending::keep(Box::from(rest));
            }
            // The peer has failed. A receive still gets any data that it sent first.
            Err(_) => {
                if let Some(port) = record.port(sending.from.other()) {
                    port.ready.set(Ready::BROKEN);
                }
            }
        }
        // The resulting operation can only be the send, which stays outstanding.
        let _ = record.machine.on(Event::Received {
            from: sending.from,
            bulk: false,
        });
        self.sessions
            .streams
            .demote(&mut self.sessions.records, sending.key, None);
    }

    /// Completes the demotions whose receives and sends have finished.
    pub(super) fn finish_demotions(&mut self) {
        let round = self.sessions.streams.round;
        let mut demoting = std::mem::take(&mut self.sessions.streams.demoting);
        demoting.retain(|key| {
            let uring = self.sessions.records.get(*key).and_then(|record| record.uring.as_ref());
            let Some(uring) = uring else { return false };
            let is_drained = uring.armed == [false, false] && uring.busy.iter().all(|busy| *busy != round);
            if is_drained {
                self.return_to_epoll(*key);
            }
            !is_drained
        });
        // Keep demotions that started during this loop.
        demoting.append(&mut self.sessions.streams.demoting);
        self.sessions.streams.demoting = demoting;
    }

    fn return_to_epoll(&mut self, key: Key) {
        let demotion = self
            .sessions
            .streams
            .leave(&mut self.sessions.records, key)
            .unwrap_or_default();
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let backoff = &mut record.promotion.backoff;
        *backoff = (*backoff + 1).min(MAX_BACKOFF);
        for (side, buffered) in Side::BOTH.into_iter().zip(demotion.buffered) {
            record.append_pending(side, buffered, &self.sessions.shared);
        }
        for side in Side::BOTH {
            if let Some(port) = record.port(side) {
                port.ready.set(Ready::READABLE);
                port.ready.set(Ready::WRITABLE);
            }
        }
        self.sessions.watch_writable(key);
        for side in Side::BOTH {
            if let Some(record) = self.sessions.records.get(key) {
                let ops = record.machine.outstanding(side);
                self.sessions.run(key, ops);
            }
        }
        if let Some(event) = demotion.then {
            self.sessions.handle_event(key, event);
        }
    }
}

impl Record {
    /// Appends the bytes received during demotion to the direction's pending bytes.
    fn append_pending(&mut self, from: Side, buffered: Vec<u8>, shared: &Shared) {
        if buffered.is_empty() {
            return;
        }
        shared.take_buffer(&self.stats.listener, buffered.len());
        let pending = &mut self.pending[from.index()];
        *pending = match std::mem::take(pending) {
            Pending::Buffered(earlier) => {
                let bytes = [&earlier.bytes[earlier.sent..], &buffered].concat();
                shared.release_buffer(&self.stats.listener, earlier.sent);
                Pending::keep(bytes.into_boxed_slice())
            }
            Pending::Empty | Pending::Scratch(_) | Pending::Encrypted(_) | Pending::Piped(..) => {
                let _ = self.machine.on(Event::Received { from, bulk: false });
                Pending::keep(buffered.into_boxed_slice())
            }
        };
    }
}

impl Streams {
    /// Returns the previous threshold. With `None` no session is promoted for its messages.
    pub(crate) fn replace_threshold(&mut self, threshold: Option<u8>) -> Option<u8> {
        std::mem::replace(&mut self.threshold, threshold)
    }
}

impl Sessions {
    /// Begins to move every session of the ring back to epoll.
    pub(crate) fn demote_all(&mut self) {
        for index in 0..self.records.slots() {
            if let Some(key) = self.records.key(index) {
                self.streams.demote(&mut self.records, key, None);
            }
        }
    }
}
