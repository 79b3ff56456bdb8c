//! Detects write stalls.
//!
//! Bytes are *queued* for a side until it acknowledges them, whether in a buffer, a pipe or the socket. A side is
//! *stalled* if it has queued bytes and acknowledges none for the whole timeout. A slow reader is not stalled as long
//! as its window opens occasionally.
//!
//! The data path records nothing. Queues are sampled four times per timeout, so a stall is detected no earlier than the
//! timeout, and at most a quarter of it plus one timer tick later.

use std::time::Duration;

use crate::core::session::Side;
use crate::core::time::Micros;

/// Samples per timeout.
const SAMPLES: u32 = 4;

/// A sample of one side's send queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queue {
    /// Bytes taken from the other side since the session began.
    pub offered: u64,
    /// Unacknowledged bytes.
    pub waiting: u64,
}

/// A session's write stall detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StallWatch {
    next: Micros,
    /// By the side that receives.
    sides: [Last; 2],
}

/// The last sample of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Last {
    waiting: bool,
    taken: u64,
    /// When progress was last observed.
    since: Micros,
}

impl StallWatch {
    /// Starts with empty queues.
    pub fn new(timeout: Duration, now: Micros) -> StallWatch {
        StallWatch {
            next: now.after(timeout / SAMPLES),
            sides: [Last::default(); 2],
        }
    }

    /// The time of the next sample.
    pub(crate) fn next_inspection(&self) -> Micros {
        self.next
    }

    /// Samples both queues, and returns the stalled side, if any.
    pub fn inspect(&mut self, timeout: Duration, queues: [Queue; 2], now: Micros) -> Option<Side> {
        self.next = now.after(timeout / SAMPLES).max(Micros(now.0.saturating_add(1)));
        Side::BOTH.into_iter().find(|side| {
            let (last, queue) = (&mut self.sides[side.index()], queues[side.index()]);
            let taken = queue.offered.wrapping_sub(queue.waiting);
            let unmoved = last.waiting && last.taken == taken;
            if !unmoved {
                last.since = now;
            }
            last.taken = taken;
            last.waiting = queue.waiting > 0;
            last.waiting && now.since(last.since) >= timeout
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(400);

    fn milli(millis: u64) -> Micros {
        Micros(millis * 1000)
    }

    /// Samples one side, with the other's queue empty.
    fn inspect(watch: &mut StallWatch, side: Side, offered: u64, waiting: u64, now: u64) -> Option<Side> {
        let mut queues = [Queue::default(); 2];
        queues[side.index()] = Queue { offered, waiting };
        watch.inspect(TIMEOUT, queues, milli(now))
    }

    #[test]
    fn no_progress_until_timeout_is_stall() {
        for side in Side::BOTH {
            let mut watch = StallWatch::new(TIMEOUT, milli(0));
            assert_eq!(watch.next_inspection(), milli(100));
            assert_eq!(inspect(&mut watch, side, 10, 10, 100), None);
            assert_eq!(inspect(&mut watch, side, 10, 10, 499), None);
            // Queueing more bytes is not progress.
            assert_eq!(inspect(&mut watch, side, 50, 50, 500), Some(side));
        }
    }

    #[test]
    fn ack_or_empty_queue_resets_stall() {
        let mut watch = StallWatch::new(TIMEOUT, milli(0));
        assert_eq!(inspect(&mut watch, Side::Client, 10, 10, 100), None);
        assert_eq!(inspect(&mut watch, Side::Client, 10, 9, 450), None);
        assert_eq!(inspect(&mut watch, Side::Client, 10, 9, 800), None);
        assert_eq!(inspect(&mut watch, Side::Client, 10, 0, 849), None);
        assert_eq!(inspect(&mut watch, Side::Client, 10, 0, 5000), None);
        // A newly filled queue gets the whole timeout.
        assert_eq!(inspect(&mut watch, Side::Client, 11, 1, 5001), None);
        assert_eq!(inspect(&mut watch, Side::Client, 11, 1, 5400), None);
        assert_eq!(inspect(&mut watch, Side::Client, 11, 1, 5401), Some(Side::Client));
    }

    proptest! {
        /// Compared with the exact history, detection is never early and at most one sample interval late.
        #[test]
        fn detection_delay_is_bounded(offers in proptest::collection::vec(0u64..3000, 0..8),
            takes in proptest::collection::vec((0u64..3000, 1u64..20), 0..8)) {
            let mut changes: Vec<(u64, u64, u64)> = offers.iter().map(|at| (*at, 10, 0)).collect();
            changes.extend(takes.iter().map(|(at, amount)| (*at, 0, *amount)));
            changes.sort_unstable();
            let (mut offered, mut taken, mut waiting_since) = (0u64, 0u64, None);
            let mut watch = StallWatch::new(TIMEOUT, milli(0));
            let mut changes = changes.into_iter().peekable();
            for now in 0..6000u64 {
                while let Some((_, offer, take)) = changes.next_if(|(at, ..)| *at == now) {
                    let takes = take.min(offered - taken);
                    offered += offer;
                    taken += takes;
                    if offered == taken {
                        waiting_since = None;
                    } else if takes > 0 || waiting_since.is_none() {
                        waiting_since = Some(now);
                    }
                }
                let stalled = waiting_since.map(|since| now - since);
                if milli(now) >= watch.next_inspection() {
                    let found = inspect(&mut watch, Side::Endpoint, offered, offered - taken, now);
                    if found.is_some() {
                        prop_assert!(stalled.is_some_and(|stalled| stalled >= 400), "early: {stalled:?}");
                        return Ok(());
                    }
                }
                prop_assert!(stalled.is_none_or(|stalled| stalled <= 501), "late: {stalled:?}");
            }
        }
    }
}
