//! Moves sessions from io_uring back to epoll.

use rustix::io::Errno;

use crate::core::session::{Event, Side};
use crate::core::slab::{Key, Slab};
use crate::state::Shared;
use crate::tcp::record::{Pending, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::uring::{RingRelay, Streams};

/// The maximum backoff exponent. Each demotion doubles the messages needed for promotion.
const MOST_RELUCTANT: u8 = 5;
/// New sessions that bypass the ring after one that started there is demoted. A demotion costs more than the ring
/// saves, and the next sessions are probably alike: bulk transfers, distant endpoints or resets.
const PASSED_OVER: u16 = 16;
/// The cap on accumulated bypasses.
const MOST_PASSED_OVER: u16 = 1024;

/// The state of a demotion in progress.
#[derive(Debug, Default)]
pub(super) struct Demotion {
    /// The receives have been cancelled.
    pub(super) cancelled: bool,
    /// The event to deliver afterwards.
    pub(super) then: Option<Event>,
    /// Bytes received meanwhile, per direction.
    pub(super) held: [Vec<u8>; 2],
}

impl Streams {
    /// Starts demoting a session; `then` is delivered when that is done.
    pub(in crate::tcp) fn depart(&mut self, records: &mut Slab<Record>, key: Key, then: Option<Event>) {
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let Some(carried) = &mut record.carried else { return };
        match &mut carried.departing {
            Some(departure) => departure.then = departure.then.or(then),
            None => {
                carried.departing = Some(Demotion {
                    then,
                    ..Demotion::default()
                });
                self.departing.push(key);
                if std::mem::take(&mut record.inclination.is_native) {
                    self.passed_over = (self.passed_over + PASSED_OVER).min(MOST_PASSED_OVER);
                }
            }
        }
    }

    /// Removes a session's ring state, and returns its demotion if one was in progress.
    pub(super) fn leave(&mut self, records: &mut Slab<Record>, key: Key) -> Option<Demotion> {
        let carried = records.get_mut(key)?.carried.take()?;
        self.count -= 1;
        self.starved.retain(|(other, _)| *other != key);
        carried.departing
    }
}

impl RingRelay<'_> {
    /// Handles a failed or short send.
    pub(super) fn not_sent(&mut self, number: u32, result: Result<u32, Errno>) {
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
                self.sessions.shared.buffers.take(rest.len());
                record.flights[half] = Pending::keep(Box::from(rest));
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
            .depart(&mut self.sessions.records, sending.key, None);
    }

    /// Completes the demotions whose receives and sends have finished.
    pub(super) fn let_go(&mut self) {
        let round = self.sessions.streams.round;
        let mut departing = std::mem::take(&mut self.sessions.streams.departing);
        departing.retain(|key| {
            let carried = self
                .sessions
                .records
                .get(*key)
                .and_then(|record| record.carried.as_ref());
            let Some(carried) = carried else { return false };
            let is_back = carried.armed == [false, false] && carried.busy.iter().all(|busy| *busy != round);
            if is_back {
                self.come_back(*key);
            }
            !is_back
        });
        // Keep demotions that started during this loop.
        departing.append(&mut self.sessions.streams.departing);
        self.sessions.streams.departing = departing;
    }

    fn come_back(&mut self, key: Key) {
        let departure = self
            .sessions
            .streams
            .leave(&mut self.sessions.records, key)
            .unwrap_or_default();
        let Some(record) = self.sessions.records.get_mut(key) else {
            return;
        };
        let reluctance = &mut record.inclination.reluctance;
        *reluctance = (*reluctance + 1).min(MOST_RELUCTANT);
        for (side, held) in Side::BOTH.into_iter().zip(departure.held) {
            record.hold(side, held, &self.sessions.shared);
        }
        for side in Side::BOTH {
            if let Some(port) = record.port(side) {
                port.ready.set(Ready::READABLE);
                port.ready.set(Ready::WRITABLE);
            }
        }
        self.sessions.watch_room(key);
        for side in Side::BOTH {
            if let Some(record) = self.sessions.records.get(key) {
                let ops = record.machine.outstanding(side);
                self.sessions.run(key, ops);
            }
        }
        if let Some(event) = departure.then {
            self.sessions.tell(key, event);
        }
    }
}

impl Record {
    /// Appends the bytes received during demotion to the direction's pending bytes.
    fn hold(&mut self, from: Side, held: Vec<u8>, shared: &Shared) {
        if held.is_empty() {
            return;
        }
        shared.buffers.take(held.len());
        let flight = &mut self.flights[from.index()];
        *flight = match std::mem::take(flight) {
            Pending::Kept(kept) => {
                let bytes = [&kept.bytes[kept.sent..], &held].concat();
                shared.buffers.give(kept.sent);
                Pending::keep(bytes.into_boxed_slice())
            }
            Pending::Empty | Pending::Scratch(_) | Pending::Sealed(_) | Pending::Piped(..) => {
                let _ = self.machine.on(Event::Received { from, bulk: false });
                Pending::keep(held.into_boxed_slice())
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
                self.streams.depart(&mut self.records, key, None);
            }
        }
    }
}
