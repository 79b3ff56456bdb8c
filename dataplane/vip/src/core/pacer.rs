//! Limits a node's ARP packets on a segment. Switches with dynamic ARP inspection disable a port above 15 a second.
//!
//! The first announcement of an address is never held back, and neither is a probe without a majority, whose timing decides ownership.
//! Repeats and other probes share what is left, after a reserve for the addresses that could move to this node.

use std::collections::VecDeque;
use std::time::Duration;

/// Leaves the kernel two packets a second for its own requests.
const LIMIT: usize = 12;
/// The rate that deferrable packets get however many addresses there are.
const MIN_RATE: usize = 3;
const WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// When the last packets were sent; at most [`LIMIT`] of them.
    sent: VecDeque<Duration>,
}

impl Pacer {
    /// How many of the `waiting` packets may be sent now, on a node that does not hold `unowned` of the addresses.
    pub(super) fn allowance(&mut self, waiting: usize, unowned: usize, now: Duration) -> usize {
        // So many addresses at once exceed the limit in any case, and pacing would delay them by minutes.
        if waiting > LIMIT + MIN_RATE {
            return waiting;
        }
        self.sent.retain(|sent| now < *sent + WINDOW);
        LIMIT
            .saturating_sub(unowned)
            .max(MIN_RATE)
            .saturating_sub(self.sent.len())
    }

    pub(super) fn count(&mut self, packets: usize, now: Duration) {
        self.sent.extend(std::iter::repeat_n(now, packets.min(LIMIT)));
        self.sent.drain(..self.sent.len().saturating_sub(LIMIT));
    }
}
