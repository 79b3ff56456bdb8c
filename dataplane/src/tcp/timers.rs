//! The timers of a worker's TCP sessions.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::core::expiry::{Expiry, Phase};
use crate::core::session::Side;
use crate::core::slab::{Key, Slab};
use crate::core::stall::{Queue, StallWatch};
use crate::core::time::Micros;
use crate::core::wheel::Wheel;
use crate::io::clock::CachedClock;
use crate::io::sockets::tcp_info;
use crate::tcp::record::{Heard, Record};

/// How long a session stays in the ring in a state in which a reset would go unnoticed.
const STAY: Duration = Duration::from_millis(50);

/// One timer for each of a worker's TCP sessions.
#[derive(Debug)]
pub(super) struct Timers {
    wheel: Wheel,
    clock: CachedClock,
}

impl Timers {
    pub(super) fn new(clock: CachedClock) -> Timers {
        Timers {
            wheel: Wheel::new(clock.now()),
            clock,
        }
    }

    /// The next session whose timer may have expired.
    pub(super) fn take_due(&mut self, records: &mut Slab<Record>) -> Option<Key> {
        loop {
            let index = self.wheel.take(records, self.clock.now())?;
            if let Some(key) = records.key(index) {
                return Some(key);
            }
        }
    }

    pub(super) fn disarm(&mut self, records: &mut Slab<Record>, key: Key) {
        self.wheel.disarm(records, key.index);
    }

    /// When the next timer fires.
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        self.wheel.next_deadline()
    }

    /// Arms the preread timeout.
    pub(super) fn time_greeting(&mut self, records: &mut Slab<Record>, key: Key) {
        self.time(records, key, Phase::Greeting);
    }

    /// Arms the connect timeout, or the maximum duration if that is earlier.
    pub(super) fn time_dial(&mut self, records: &mut Slab<Record>, key: Key) {
        self.time(records, key, Phase::Dialing);
    }

    /// The timer of a session whose endpoint has accepted.
    pub(super) fn time_relay(&mut self, records: &mut Slab<Record>, key: Key) {
        let now = self.clock.now();
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let timeouts = &record.terms.timeouts;
        let armed = record.account.dialed.after(timeouts.connect);
        record.stall = timeouts
            .write_stall
            .map(|patience| Box::new(StallWatch::new(patience, now)));
        let deadline = record.look_at(Phase::Relaying, now);
        // The timer may fire early but never late, and it is still armed for the connect timeout.
        if deadline < armed {
            self.rearm(records, key, deadline);
        }
    }

    /// Arms the timer that demotes a connecting or half-closed session from the ring.
    pub(super) fn time_stay(&mut self, records: &mut Slab<Record>, key: Key) {
        let now = self.clock.now();
        let Some(record) = records.get(key) else { return };
        let deadline = record.look_at(record.machine.phase(), now);
        self.rearm(records, key, deadline.min(now.after(STAY)));
    }

    fn time(&mut self, records: &mut Slab<Record>, key: Key, phase: Phase) {
        let now = self.clock.now();
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let deadline = record.look_at(phase, now);
        self.rearm(records, key, deadline);
    }

    pub(super) fn rearm(&mut self, records: &mut Slab<Record>, key: Key, deadline: Micros) {
        self.wheel.disarm(records, key.index);
        self.wheel.arm(records, key.index, deadline);
    }
}

impl Record {
    /// The first deadline in a phase.
    fn look_at(&self, phase: Phase, now: Micros) -> Micros {
        let deadline = match self.terms.timeouts.expiry(phase, &self.account.moments(), now) {
            Expiry::Later(deadline) => deadline,
            Expiry::Greeting | Expiry::Connect | Expiry::FirstByte | Expiry::Idle | Expiry::Duration => now,
        };
        let stall = self.stall.as_ref().map(|watch| watch.next_look());
        stall.map_or(deadline, |look| look.min(deadline))
    }

    /// Whether the write stall timeout has expired for either side.
    pub(super) fn is_stalled(&mut self, now: Micros) -> bool {
        let Some(patience) = self.terms.timeouts.write_stall else {
            return false;
        };
        if self.stall.as_ref().is_none_or(|watch| now < watch.next_look()) {
            return false;
        }
        let queues = [self.queue(Side::Client), self.queue(Side::Endpoint)];
        let stalled = self.stall.as_mut().and_then(|watch| watch.look(patience, queues, now));
        stalled.is_some()
    }

    /// The bytes queued for a side, in user space and in its socket.
    fn queue(&self, side: Side) -> Queue {
        let from = side.other().index();
        let port = match side {
            Side::Client => Some(&self.client),
            Side::Endpoint => self.endpoint.as_ref(),
        };
        Queue {
            offered: self.account.bytes[from],
            waiting: self.flights[from].waiting() + port.map_or(0, |port| tcp_info::unacknowledged(&port.socket)),
        }
    }

    /// Samples the client's segment count halfway to the idle timeout. If it then grows without data, the client is
    /// sending keepalive probes.
    pub(super) fn listen(&mut self, now: Micros) {
        let moments = self.account.moments();
        let silence = silence(moments.touched);
        let due = self.endpoint.is_some()
            && self
                .terms
                .timeouts
                .listens_from(&moments)
                .is_some_and(|from| now >= from);
        if due && self.heard.is_none_or(|heard| heard.silence != silence) {
            let segments = tcp_info::segments_received(&self.client.socket).and_then(NonZeroU32::new);
            self.heard = segments.map(|segments| Heard { silence, segments });
        }
    }

    /// Whether the client has sent segments without data in this idle period.
    pub(super) fn hears_keepalive(&self) -> bool {
        let silence = silence(self.account.touched);
        self.heard
            .filter(|heard| heard.silence == silence)
            .is_some_and(|heard| {
                tcp_info::segments_received(&self.client.socket).is_some_and(|now| now != heard.segments.get())
            })
    }
}

/// Identifies the idle period that began at `touched`. The low bits are unique within 71 minutes.
#[expect(clippy::cast_possible_truncation, reason = "32 bits distinguish idle periods")]
fn silence(touched: Micros) -> u32 {
    touched.0 as u32
}
