//! The timers of a worker's TCP sessions.

use std::num::NonZeroU32;
use std::time::Duration;

use crate::core::expiry::{Expiry, Phase};
use crate::core::session::{Event, Half, Side, State};
use crate::core::slab::{Key, Slab};
use crate::core::stall::{Queue, StallWatch};
use crate::core::time::Micros;
use crate::core::wheel::Wheel;
use crate::io::clock::CachedClock;
use crate::io::sockets::tcp_info;
use crate::tcp::record::{Record, SegmentSample};

/// How long a session stays in the ring in a state in which a reset would go unnoticed.
const DEMOTE_AFTER: Duration = Duration::from_millis(50);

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
    pub(super) fn arm_preread(&mut self, records: &mut Slab<Record>, key: Key) {
        self.time(records, key, Phase::Greeting);
    }

    /// Arms the connect timeout, or the maximum duration if that is earlier.
    pub(super) fn arm_connect(&mut self, records: &mut Slab<Record>, key: Key) {
        self.time(records, key, Phase::Dialing);
    }

    /// The timer of a session whose endpoint has accepted.
    pub(super) fn arm_relay(&mut self, records: &mut Slab<Record>, key: Key) {
        let now = self.clock.now();
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let timeouts = &record.session_settings.timeouts;
        let armed = record.stats.dialed.after(timeouts.connect);
        record.stall = timeouts
            .write_stall
            .map(|timeout| Box::new(StallWatch::new(timeout, now)));
        let deadline = record.first_deadline(Phase::Relaying, now);
        // The timer may fire early but never late, and it is still armed for the connect timeout.
        if deadline < armed {
            self.rearm(records, key, deadline);
        }
    }

    /// Arms the timer that demotes a connecting or half-closed session from the ring.
    pub(super) fn arm_demotion(&mut self, records: &mut Slab<Record>, key: Key) {
        let now = self.clock.now();
        let Some(record) = records.get(key) else { return };
        let deadline = record.first_deadline(record.machine.phase(), now);
        self.rearm(records, key, deadline.min(now.after(DEMOTE_AFTER)));
    }

    /// Starts the wait for a side's FIN, if that has a timeout of its own. Returns the event that ends a session which does not wait.
    pub(super) fn arm_fin(&mut self, records: &mut Slab<Record>, key: Key, awaited: Side) -> Option<Event> {
        let record = records.get_mut(key)?;
        let timeout = record.session_settings.fin_timeouts[awaited.index()]?;
        record.stats.touched = self.clock.now();
        if timeout.is_zero() && record.uring.is_none() {
            return record.fin_deadline().map(|(_, event)| event);
        }
        self.arm_demotion(records, key);
        None
    }

    fn time(&mut self, records: &mut Slab<Record>, key: Key, phase: Phase) {
        let now = self.clock.now();
        let Some(record) = records.get_mut(key) else {
            return;
        };
        let deadline = record.first_deadline(phase, now);
        self.rearm(records, key, deadline);
    }

    pub(super) fn rearm(&mut self, records: &mut Slab<Record>, key: Key, deadline: Micros) {
        self.wheel.disarm(records, key.index);
        self.wheel.arm(records, key.index, deadline);
    }
}

impl Record {
    /// The first deadline in a phase.
    fn first_deadline(&self, phase: Phase, now: Micros) -> Micros {
        let deadline = match self.session_settings.timeouts.expiry(phase, &self.stats.moments(), now) {
            Expiry::Later(deadline) => deadline,
            Expiry::Greeting | Expiry::Connect | Expiry::FirstByte | Expiry::Idle | Expiry::Duration => now,
        };
        self.earliest(deadline)
    }

    /// The earliest of `deadline` and those that [`Expiry`] does not know.
    pub(super) fn earliest(&self, deadline: Micros) -> Micros {
        let stall = self.stall.as_ref().map(|watch| watch.next_inspection());
        let fin = self.fin_deadline().map(|(deadline, _)| deadline);
        [stall, fin, self.queue_deadline()]
            .into_iter()
            .flatten()
            .fold(deadline, Micros::min)
    }

    /// When a half-closed session stops waiting for the other FIN, and the event that then ends it. It is closed as if that FIN had
    /// come, unless bytes of that side would be lost.
    pub(super) fn fin_deadline(&self) -> Option<(Micros, Event)> {
        let State::Relaying { halves, first_end } = self.machine.state() else {
            return None;
        };
        let side = first_end?.other();
        let deadline = self
            .stats
            .touched
            .after(self.session_settings.fin_timeouts[side.index()]?);
        match halves[side.index()] {
            Half::Receiving | Half::Filling => Some((deadline, Event::Ended { side })),
            Half::Sending { .. } | Half::Draining { .. } | Half::Ended => Some((deadline, Event::Idle)),
        }
    }

    /// When a session that waits for an endpoint slot gives up, if it has a queue timeout.
    pub(super) fn queue_deadline(&self) -> Option<Micros> {
        let timeout = self.session_settings.queue_timeout?;
        (self.slot.as_ref()?.is_waiting()).then(|| self.stats.opened.after(timeout))
    }

    /// Whether the write stall timeout has expired for either side.
    pub(super) fn is_stalled(&mut self, now: Micros) -> bool {
        let Some(timeout) = self.session_settings.timeouts.write_stall else {
            return false;
        };
        if self.stall.as_ref().is_none_or(|watch| now < watch.next_inspection()) {
            return false;
        }
        let queues = [self.queue(Side::Client), self.queue(Side::Endpoint)];
        let stalled = self
            .stall
            .as_mut()
            .and_then(|watch| watch.inspect(timeout, queues, now));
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
            offered: self.stats.bytes[from],
            waiting: self.pending[from].waiting() + port.map_or(0, |port| tcp_info::unacknowledged(&port.socket)),
        }
    }

    /// Samples the client's segment count halfway to the idle timeout. If it then grows without data, the client is
    /// sending keepalive probes.
    pub(super) fn sample_segments(&mut self, now: Micros) {
        let moments = self.stats.moments();
        let idle_period = idle_period(moments.touched);
        let due = self.endpoint.is_some()
            && self
                .session_settings
                .timeouts
                .listens_from(&moments)
                .is_some_and(|from| now >= from);
        if due
            && self
                .segment_sample
                .is_none_or(|segment_sample| segment_sample.idle_period != idle_period)
        {
            let segments = tcp_info::segments_received(&self.client.socket).and_then(NonZeroU32::new);
            self.segment_sample = segments.map(|segments| SegmentSample { idle_period, segments });
        }
    }

    /// Whether the client has sent segments without data in this idle period, other than replies to this node's probes.
    pub(super) fn hears_keepalive(&self) -> bool {
        let idle_period = idle_period(self.stats.touched);
        self.segment_sample
            .filter(|segment_sample| segment_sample.idle_period == idle_period)
            .filter(|_| rustix::net::sockopt::socket_keepalive(&self.client.socket) != Ok(true))
            .is_some_and(|segment_sample| {
                tcp_info::segments_received(&self.client.socket).is_some_and(|now| now != segment_sample.segments.get())
            })
    }
}

/// Identifies the idle period that began at `touched`. The low bits are unique within 71 minutes.
#[expect(clippy::cast_possible_truncation, reason = "32 bits distinguish idle periods")]
fn idle_period(touched: Micros) -> u32 {
    touched.0 as u32
}
