//! Estimates the offset between this node's monotonic clock and a peer's, from the requests of the replication stream. Pure.

use crate::lifetime::SECOND;

/// NTP changes the rate of each clock by at most 500 ppm.
const DRIFT_DIVISOR: i64 = 1000;

/// The uncertainty of the offset, and so of a flow's age, up to which a response is used at once.
const TOLERANCE: i64 = SECOND / 100;

/// Requests that are repeated for a better offset. A distant peer never meets the tolerance, so its best offset is used after these.
const MAX_REPEATS: u8 = 3;

/// The bounds of this node's clock minus a peer's. The peer reads its clock between a request and its response.
#[derive(Debug, Default)]
pub(super) struct PeerClock {
    /// The peer's flow table. With another one, the peer may have rebooted.
    session: Option<u64>,
    bounds: Option<Bounds>,
    repeats: u8,
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    lower: i64,
    upper: i64,
    /// The peer's time at which they held.
    at: i64,
}

/// One request and its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exchange {
    pub(super) session: Option<u64>,
    pub(super) asked: i64,
    pub(super) peer_time: i64,
    pub(super) received: i64,
    pub(super) has_flows: bool,
}

impl PeerClock {
    /// Returns what turns the peer's times into this node's, or `None` if the request should be repeated first.
    ///
    /// The result is the lower bound, which makes a delayed flow look older, never newer than its successor. A flow keeps its first date,
    /// and the first request gives a poor bound, because it waits for a connection.
    pub(super) fn offset(&mut self, exchange: Exchange) -> Option<i64> {
        if self.session != exchange.session {
            *self = PeerClock {
                session: exchange.session,
                ..PeerClock::default()
            };
        }
        let at = exchange.peer_time;
        let (mut lower, mut upper) = (exchange.asked - at, exchange.received - at);
        if let Some(earlier) = self.bounds {
            let drift = (at - earlier.at).abs() / DRIFT_DIVISOR;
            (lower, upper) = (lower.max(earlier.lower - drift), upper.min(earlier.upper + drift));
        }
        self.bounds = Some(Bounds { lower, upper, at });
        if upper - lower <= TOLERANCE {
            self.repeats = 0;
        } else if exchange.has_flows && self.repeats < MAX_REPEATS {
            self.repeats += 1;
            return None;
        }
        Some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSET: i64 = 7 * SECOND;
    const MILLISECOND: i64 = SECOND / 1000;

    /// A response with flows, to a request that was sent at `asked_ms` and took `delay_ms` to reach the peer.
    fn exchange(asked_ms: i64, delay_ms: i64) -> Exchange {
        let answered = (asked_ms + delay_ms) * MILLISECOND;
        Exchange {
            session: Some(1),
            asked: asked_ms * MILLISECOND,
            peer_time: answered - OFFSET,
            received: answered,
            has_flows: true,
        }
    }

    #[test]
    fn held_request_does_not_age_a_peers_flows() {
        let mut clock = PeerClock::default();
        assert_eq!(clock.offset(exchange(0, 0)), Some(OFFSET));
        assert_eq!(clock.offset(exchange(0, 1000)), Some(OFFSET - MILLISECOND));
    }

    #[test]
    fn slow_first_request_is_repeated_only_for_flows() {
        let mut clock = PeerClock::default();
        let empty = Exchange {
            has_flows: false,
            ..exchange(0, 700)
        };
        assert!(clock.offset(empty).is_some());
        assert_eq!(clock.offset(exchange(700, 300)), None);
        assert_eq!(clock.offset(exchange(1000, 1)), Some(OFFSET - MILLISECOND));
    }

    #[test]
    fn distant_peer_gets_its_best_offset_after_a_few_repeats() {
        let mut clock = PeerClock::default();
        let offsets = [400, 90, 60, 40, 40].map(|delay_ms| clock.offset(exchange(0, delay_ms)));
        let best = Some(OFFSET - 40 * MILLISECOND);
        assert_eq!(offsets, [None, None, None, best, best]);
    }

    #[test]
    fn rebooted_peer_gets_a_new_offset() {
        let mut clock = PeerClock::default();
        clock.offset(exchange(0, 0));
        let rebooted = Exchange {
            session: Some(2),
            peer_time: 0,
            ..exchange(1000, 0)
        };
        assert_eq!(clock.offset(rebooted), Some(SECOND));
    }
}
