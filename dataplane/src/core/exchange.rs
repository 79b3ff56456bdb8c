//! Follows the turns that client and endpoint take on a TCP connection: to time responses, and to judge a reset.
//! `dataplane/forwarding/bpf/timing.h` does the same for forwarded connections.

use guideway_accounting::Side;
use guideway_accounting::measurement::{CLOSING_BYTES, EndpointReset, TLS_ALERT_BYTES, TLS_EXTRA_RESPONSES};

use crate::core::time::Micros;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Turn {
    /// No request waits for a response.
    #[default]
    Idle,
    Requested,
    /// The endpoint has sent something, and its next burst is timed too.
    Answered,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Exchange {
    /// The time of the client's last byte, in microseconds modulo 71 minutes.
    requested_us: u32,
    /// The longest response time in microseconds; 0 before the first.
    longest_us: u32,
    turn: Turn,
    /// These counts saturate.
    requests: u8,
    extra_responses: u8,
    unanswered_bytes: u8,
    bytes_after_fin: u8,
    closed_by: Option<Side>,
}

impl Exchange {
    #[inline]
    pub(crate) fn request(&mut self, bytes: usize, now: Micros) {
        self.requests = self.requests.saturating_add((self.turn != Turn::Requested).into());
        (self.turn, self.requested_us) = (Turn::Requested, wrapped(now));
        self.unanswered_bytes = self.unanswered_bytes.saturating_add(saturated(bytes));
    }

    /// Bytes that were read before the endpoint accepted reach it only now.
    pub(crate) fn connected(&mut self, now: Micros) {
        self.requested_us = wrapped(now);
    }

    /// Returns the response time in microseconds, if these bytes of the endpoint end one.
    #[inline]
    pub(crate) fn respond(&mut self, bytes: usize, is_tls: bool, now: Micros) -> Option<u32> {
        let bytes = saturated(bytes);
        if !is_tls || bytes > TLS_ALERT_BYTES {
            self.unanswered_bytes = 0;
        }
        if self.closed_by.is_some() {
            self.bytes_after_fin = self.bytes_after_fin.saturating_add(bytes);
        }
        match self.turn {
            Turn::Idle => return None,
            Turn::Answered if bytes <= CLOSING_BYTES => return None,
            Turn::Answered => self.extra_responses += 1,
            Turn::Requested => {}
        }
        let goes_on = is_tls && matches!(self.requests, 2 | 3) && self.extra_responses < TLS_EXTRA_RESPONSES;
        self.turn = if goes_on { Turn::Answered } else { Turn::Idle };
        let took_us = wrapped(now).wrapping_sub(self.requested_us).max(1);
        self.longest_us = self.longest_us.max(took_us);
        Some(took_us)
    }

    /// Whether the client has sent the last data.
    pub(crate) fn is_requested(&self) -> bool {
        self.turn == Turn::Requested
    }

    pub(crate) fn end(&mut self, side: Side) {
        self.closed_by.get_or_insert(side);
    }

    /// The side that has sent the first FIN.
    pub(crate) fn closed_by(&self) -> Option<Side> {
        self.closed_by
    }

    pub(crate) fn longest_us(&self) -> Option<u32> {
        (self.longest_us > 0).then_some(self.longest_us)
    }

    pub(crate) fn reset(&self, has_answered: bool, is_tls: bool) -> EndpointReset {
        EndpointReset {
            has_answered,
            is_tls,
            closed_by: self.closed_by,
            unanswered_bytes: self.unanswered_bytes.into(),
            bytes_after_fin: self.bytes_after_fin.into(),
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "only differences are used")]
fn wrapped(time: Micros) -> u32 {
    time.0 as u32
}

fn saturated(bytes: usize) -> u8 {
    u8::try_from(bytes).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The response times of bursts, each with its sender, length and time.
    fn times(is_tls: bool, bursts: &[(Side, usize, u64)]) -> Vec<u32> {
        let mut exchange = Exchange::default();
        let step = |&(from, bytes, now): &(Side, usize, u64)| match from {
            Side::Client => {
                exchange.request(bytes, Micros(now));
                None
            }
            Side::Endpoint => exchange.respond(bytes, is_tls, Micros(now)),
        };
        bursts.iter().filter_map(step).collect()
    }

    #[test]
    fn response_is_timed_from_the_last_byte_of_its_request() {
        let [c, e] = Side::BOTH;
        let bursts = [
            (e, 80, 5),
            (c, 900, 10),
            (c, 900, 20),
            (e, 900, 50),
            (e, 900, 90),
            (c, 9, 100),
            (e, 9, 107),
        ];
        assert_eq!(times(false, &bursts), [30, 7]);
    }

    #[test]
    fn session_tickets_hide_no_slow_response_and_an_idle_close_is_none() {
        let [c, e] = Side::BOTH;
        let bursts = [
            (c, 500, 0),
            (e, 2000, 5),
            (c, 200, 10),
            (e, 550, 11),
            (e, 300, 910),
            (e, 24, 75_000),
        ];
        assert_eq!(times(true, &bursts), [5, 1, 900]);
        assert_eq!(times(false, &bursts), [5, 1]);
    }
}
