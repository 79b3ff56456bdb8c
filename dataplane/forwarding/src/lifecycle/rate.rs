//! The current rate of a flow that this node lists.

use guideway_plan::session::RateMeter;

use super::stage::{Listing, Open};
use super::step::Step;
use super::{Life, Peers, new_bytes};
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
        let meter = self.stage.open().and_then(|open| open.meter.as_deref().copied());
        let meter = match new_bytes(flow, self.accounted) {
            [0, 0] => meter.unwrap_or_default(),
            bytes => measured(meter, flow, bytes),
        };
        meter.rates(milliseconds(now))
    }
}

impl<P: Peers> Step<'_, Open, P> {
    /// Most connections have ended by their first visit, and never get a meter.
    pub(super) fn measure(&mut self, bytes: [u64; 2]) {
        if bytes == [0; 2] || self.state.listing != Listing::Listed || crate::lifetime::ending(self.flow).is_some() {
            return;
        }
        let meter = measured(self.state.meter.as_deref().copied(), self.flow, bytes);
        **self.state.meter.get_or_insert_default() = meter;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::stage::Stage;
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
        assert_eq!(Life::default().rates(&flow, flow.seen), [0; 2]);
        let open = Open {
            meter: Some(Box::new(measured(None, &flow, flow.bytes))),
            ..Open::REPLICA
        };
        let life = Life {
            accounted: flow.bytes,
            stage: Stage::Open(open),
        };
        (flow.seen, flow.bytes) = (101 * SECOND, [60_001_000, 50]);
        assert_eq!(life.rates(&flow, flow.seen), [1000, 50]);
        assert_eq!(life.rates(&flow, flow.seen + 3 * SECOND), [0; 2]);
    }
}
