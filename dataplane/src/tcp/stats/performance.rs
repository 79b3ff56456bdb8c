//! Response times, round-trip times and retransmissions of proxied connections.

use std::time::Duration;

use guideway_accounting::measurement::Measurement;
use guideway_plan::session::Performance;

use super::{SessionStats, Sockets, TcpStats};
use crate::core::close_reason::CloseReason;
use crate::core::failure_patterns::TrafficFlags;
use crate::core::session::Side;
use crate::core::slab::Slab;
use crate::core::time::Micros;
use crate::io::sockets::tcp_info;
use crate::tcp::record::Record;

/// The least time between the starts of two passes over the open sessions.
const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// The slots that one flush looks at, and the sessions that it samples, at two system calls each.
const SLOTS_PER_FLUSH: u32 = 4096;
const SESSIONS_PER_FLUSH: usize = 64;

/// The progress of a pass over a worker's sessions.
#[derive(Debug, Default)]
pub(super) struct Pass {
    next: u32,
    began: Micros,
}

impl SessionStats {
    /// Reads the figures from the sockets.
    pub(in crate::tcp) fn performance(&self, sockets: Sockets<'_>) -> Performance {
        if !self.marks.any(TrafficFlags::CONNECTED) {
            return Performance::default();
        }
        let sides = [Some(sockets.client), sockets.endpoint].map(|socket| tcp_info::tcp_stats(socket?));
        Performance {
            response_us: self.exchange.longest_us(),
            rtt_us: sides.map(|side| Some(side?.rtt_us).filter(|rtt_us| *rtt_us > 0)),
            retransmits: sides.map(|side| Some(side?.retransmits)),
        }
    }

    /// Whether the client has sent the last data.
    pub(in crate::tcp) fn is_requested(&self) -> bool {
        self.exchange.is_requested() || matches!(self.bytes, [(1..), 0])
    }

    /// The reason to report for a session: a reset that only follows a complete exchange is a close.
    pub(in crate::tcp) fn close_reason(&self, reason: CloseReason) -> CloseReason {
        let reset = (self.exchange).reset(
            self.bytes[Side::Endpoint.index()] > 0,
            self.marks.any(TrafficFlags::HELLO),
        );
        match reset.ordinary_close().filter(|_| reason == CloseReason::BackendRst) {
            Some(Side::Client) => CloseReason::ClientFin,
            Some(Side::Endpoint) => CloseReason::BackendFin,
            None => reason,
        }
    }
}

impl TcpStats {
    #[inline]
    pub(super) fn time_exchange(&mut self, session: &mut SessionStats, from: Side, bytes: usize) {
        if from == Side::Client {
            return session.exchange.request(bytes, self.clock.now());
        }
        let is_tls = session.marks.any(TrafficFlags::HELLO);
        if let Some(took_us) = session.exchange.respond(bytes, is_tls, self.clock.now()) {
            self.count(
                session,
                Measurement::ResponseTime(Duration::from_micros(took_us.into())),
            );
        }
    }

    /// Counts the round-trip times, and the retransmissions since the session was last sampled.
    pub(super) fn count_performance(&mut self, session: &SessionStats, performance: &Performance) {
        for side in Side::BOTH {
            if let Some(rtt_us) = performance.rtt_us[side.index()] {
                self.count(
                    session,
                    Measurement::RoundTripTime(side, Duration::from_micros(rtt_us.into())),
                );
            }
            let counted = session.counted_retransmits[side.index()];
            if let Some(new @ 1..) =
                performance.retransmits[side.index()].map(|all| low_half(all).wrapping_sub(counted))
            {
                self.count(session, Measurement::Retransmits(side, new.into()));
            }
        }
    }

    /// Samples some of the sessions that have moved data lately, so that long ones count before they end.
    pub(in crate::tcp) fn sample_open(&mut self, records: &mut Slab<Record>) {
        let (now, mut sampled) = (self.clock.now(), 0);
        if self.pass.next >= records.slots() {
            if now.since(self.pass.began) < PASS_INTERVAL {
                return;
            }
            self.pass = Pass { next: 0, began: now };
        }
        let end = records.slots().min(self.pass.next + SLOTS_PER_FLUSH);
        while self.pass.next < end && sampled < SESSIONS_PER_FLUSH {
            let record = records.tenant_mut(self.pass.next);
            self.pass.next += 1;
            if let Some(record) = record.filter(|record| now.since(record.stats.touched) < PASS_INTERVAL) {
                let performance = record.stats.performance(record.sockets());
                self.count_performance(&record.stats, &performance);
                record.stats.counted_retransmits = performance.retransmits.map(|all| low_half(all.unwrap_or(0)));
                sampled += 1;
            }
        }
    }

    fn count(&mut self, session: &SessionStats, measurement: Measurement) {
        if let Some(endpoint) = &session.endpoint {
            self.counters.measured(&session.listener, endpoint, measurement);
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "only differences are used")]
fn low_half(count: u32) -> u16 {
    count as u16
}
