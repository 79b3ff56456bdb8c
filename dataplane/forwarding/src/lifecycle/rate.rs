//! The current rate of a flow that this node lists.

use guideway_plan::session::RateMeter;

use super::{Life, Peers, Step};
use crate::abi::Flow;

fn milliseconds(time: i64) -> u64 {
    u64::try_from(time / 1_000_000).unwrap_or(0)
}

/// Adds bytes that have passed up to the flow's last packet. The first count after a takeover only starts the meter, because it includes
/// all that the earlier carrier had not reported.
fn measured(meter: Option<RateMeter>, flow: &Flow, bytes: [u64; 2]) -> RateMeter {
    let last = milliseconds(flow.seen);
    if meter.is_none() && flow.was_taken_over() {
        return RateMeter::starting_at(last);
    }
    let mut meter = meter.unwrap_or_default();
    meter.add(last, bytes);
    meter
}

impl Life {
    /// Bytes per second from the client and from the endpoint, with the bytes since the last visit.
    pub(crate) fn rates(&self, flow: &Flow, now: i64) -> [u64; 2] {
        let meter = self.meter.as_deref().copied();
        let meter = match self.new_bytes(flow) {
            [0, 0] => meter.unwrap_or_default(),
            bytes => measured(meter, flow, bytes),
        };
        meter.rates(milliseconds(now))
    }

    /// The bytes that no node's metrics include yet.
    pub(super) fn new_bytes(&self, flow: &Flow) -> [u64; 2] {
        [0, 1].map(|side| flow.bytes[side].saturating_sub(self.accounted[side]))
    }
}

impl<P: Peers> Step<'_, P> {
    /// Most connections have ended by their first visit, and never get a meter.
    pub(super) fn measure(&mut self, bytes: [u64; 2]) {
        if bytes == [0; 2] || !self.life.is_listed() || crate::lifetime::ending(self.flow).is_some() {
            return;
        }
        let meter = measured(self.life.meter.as_deref().copied(), self.flow, bytes);
        **self.life.meter.get_or_insert_default() = meter;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifetime::SECOND;
    use crate::term::{Intent, Term};

    #[test]
    fn bytes_that_a_takeover_catches_up_on_are_no_rate() {
        let mut flow = Flow {
            term: Term::FIRST.next(Intent::Carry).pack(),
            seen: 100 * SECOND,
            bytes: [60_000_000, 0],
            ..Flow::default()
        };
        let mut life = Life::default();
        assert_eq!(life.rates(&flow, flow.seen), [0; 2]);
        life.meter = Some(Box::new(measured(None, &flow, flow.bytes)));
        life.accounted = flow.bytes;
        (flow.seen, flow.bytes) = (101 * SECOND, [60_001_000, 50]);
        assert_eq!(life.rates(&flow, flow.seen), [1000, 50]);
        assert_eq!(life.rates(&flow, flow.seen + 3 * SECOND), [0; 2]);
    }
}
