//! Paces the closing of a drain's sessions, to avoid a reconnect storm. Pure: time and seed are passed in.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::candidates::Candidate;
use super::random::Random;

/// Minimum interval between batches of closes.
const STEP: Duration = Duration::from_millis(10);

/// Maximum sessions per batch.
const MAX_BATCH: usize = 1000;

/// Progress of one drain on this node.
#[derive(Debug)]
pub(super) struct Closing {
    random: Random,
    queue: VecDeque<Candidate>,
    /// Closes that were due, and have found their session busy or gone.
    unused: usize,
    /// The next close's nominal time, and its time with jitter.
    next: Option<(Instant, Instant)>,
    next_scan: Instant,
}

/// How quickly this node closes sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// The nominal interval between closes.
    pub(super) interval: Duration,
    /// Maximum jitter in either direction, in percent of the interval.
    pub(super) jitter_percent: u8,
}

/// The next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Find the sessions; see [`Closing::found`].
    Scan,
    /// Close these.
    Close(Vec<Candidate>),
    /// Sleep until this time.
    Wait(Instant),
}

impl Pace {
    /// This node's share of a rate that is split among `nodes`.
    pub(super) fn shared(sessions_per_second: u32, jitter_percent: u8, nodes: usize) -> Pace {
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX).max(1);
        Pace {
            interval: Duration::from_secs(1).saturating_mul(nodes) / sessions_per_second.max(1),
            jitter_percent: jitter_percent.min(100),
        }
    }
}

impl Closing {
    pub(super) fn new(seed: u64, now: Instant) -> Closing {
        Closing {
            random: Random::new(seed),
            queue: VecDeque::new(),
            unused: 0,
            next: None,
            next_scan: now,
        }
    }

    /// The next action.
    pub(super) fn next_step(&mut self, pace: Pace, now: Instant) -> Step {
        if now >= self.next_scan {
            return Step::Scan;
        }
        if self.queue.is_empty() {
            return Step::Wait(self.next_scan);
        }
        let due = (self.due(pace, now) + std::mem::take(&mut self.unused)).min(self.queue.len());
        if due == 0 {
            let next = self.next.map_or(now, |(_, at)| at).max(now + STEP);
            return Step::Wait(next.min(self.next_scan));
        }
        Step::Close(self.queue.drain(..due).collect())
    }

    /// Replaces the queue with the result of a scan, which holds until `next_scan`.
    pub(super) fn found(&mut self, mut sessions: Vec<Candidate>, next_scan: Instant) {
        self.next_scan = next_scan;
        // Shuffle, because one client's sessions are adjacent in the table.
        self.random.shuffle(&mut sessions);
        sessions.sort_by_key(|session| Reverse(session.order.rank()));
        self.queue = sessions.into();
    }

    /// Lets other sessions take the turns of those that were not closed.
    pub(super) fn missed(&mut self, closes: usize) {
        self.unused = closes.min(MAX_BATCH);
    }

    /// The number of closes due now. Jitter is relative to a fixed schedule, so it does not accumulate. The schedule
    /// has a random phase, so that nodes do not synchronize. There is no catch-up burst after a stall.
    fn due(&mut self, pace: Pace, now: Instant) -> usize {
        let interval = pace.interval.max(Duration::from_nanos(1));
        let (mut nominal, mut at) = match self.next {
            None => {
                let nominal = now + self.random_fraction(interval);
                (nominal, nominal)
            }
            Some(next) => next,
        };
        if let Some(oldest) = now
            .checked_sub(interval.max(2 * STEP))
            .filter(|oldest| nominal < *oldest)
        {
            (nominal, at) = (oldest, oldest);
        }
        let mut due = 0;
        while at <= now && due < MAX_BATCH {
            due += 1;
            nominal += interval;
            at = self.jittered(nominal, interval * u32::from(pace.jitter_percent) / 100);
        }
        self.next = Some((nominal, at));
        due
    }

    fn jittered(&mut self, nominal: Instant, jitter: Duration) -> Instant {
        let shift = self.random_fraction(2 * jitter);
        (nominal + shift).checked_sub(jitter).unwrap_or(nominal)
    }

    fn random_fraction(&mut self, length: Duration) -> Duration {
        Duration::from_nanos(self.random.below(u64::try_from(length.as_nanos()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::drains::candidates::tests::candidate;
    use std::collections::BTreeSet;

    const SCAN_INTERVAL: Duration = Duration::from_secs(1);

    fn session(index: u32) -> Candidate {
        candidate(index, false, Duration::ZERO)
    }

    /// Runs until `until` and tells when, in milliseconds, each session was closed.
    fn run(sessions: u32, pace: Pace, until: u64) -> Vec<(u64, Candidate)> {
        let start = Instant::now();
        let mut closing = Closing::new(7, start);
        let mut now = start;
        let mut left: BTreeSet<u32> = (0..sessions).collect();
        let mut closed = Vec::new();
        loop {
            let millis = u64::try_from(now.duration_since(start).as_millis()).expect("fits");
            match closing.next_step(pace, now) {
                _ if millis >= until => return closed,
                Step::Scan => closing.found(left.iter().copied().map(session).collect(), now + SCAN_INTERVAL),
                Step::Close(some) => {
                    assert!(
                        some.iter().all(|session| left.remove(&session.id.index)),
                        "closed twice"
                    );
                    closed.extend(some.into_iter().map(|session| (millis, session)));
                }
                Step::Wait(later) => {
                    assert!(later > now, "it would spin");
                    now = later;
                }
            }
        }
    }

    #[test]
    fn rate_holds_under_any_jitter() {
        for (per_second, nodes, part) in [(100, 1, 100_usize), (30, 3, 10), (1, 2, 0), (5000, 2, 2500)] {
            for jitter in [0, 20, 100] {
                let closed = run(30_000, Pace::shared(per_second, jitter, nodes), 10_000);
                let mean = closed.len() / 10;
                // The last step of the test is not taken.
                let least = (part - part / 100).saturating_sub(1);
                assert!((least..=part).contains(&mean), "{mean} of {part} with {jitter} %");
                for (begin, _) in closed.iter().step_by(part / 10 + 1) {
                    let window = closed
                        .iter()
                        .filter(|(at, _)| (*begin..begin + 1000).contains(at))
                        .count();
                    // Allow for the window's edges and one batch.
                    assert!(window <= part + 3 + part / 50, "{window} of {part} with {jitter} %");
                }
            }
        }
    }

    #[test]
    fn sessions_close_once_in_random_order() {
        let closed = run(500, Pace::shared(1000, 20, 1), 5_000);
        let mut sessions: Vec<u32> = closed.iter().map(|(_, session)| session.id.index).collect();
        assert!(sessions.windows(2).any(|pair| pair[0] > pair[1]));
        sessions.sort_unstable();
        assert_eq!(sessions, (0..500).collect::<Vec<_>>());
    }

    #[test]
    fn answered_and_idle_sessions_close_first_and_a_miss_costs_no_turn() {
        let (start, pace) = (Instant::now(), Pace::shared(1, 0, 1));
        let mut closing = Closing::new(1, start);
        let found = [(1, false, 60), (2, true, 1), (3, true, 9)];
        let found = found.map(|(index, is_answered, idle)| candidate(index, is_answered, Duration::from_secs(idle)));
        closing.found(found.to_vec(), start + SCAN_INTERVAL);
        for expected in found.into_iter().rev() {
            closing.missed(1);
            assert_eq!(closing.next_step(pace, start), Step::Close(vec![expected]));
        }
    }

    #[test]
    fn rescan_finds_late_sessions() {
        let start = Instant::now();
        let pace = Pace::shared(1_000_000, 0, 1);
        let mut closing = Closing::new(1, start);
        assert_eq!(closing.next_step(pace, start), Step::Scan);
        closing.found(Vec::new(), start + SCAN_INTERVAL);
        let later = start + SCAN_INTERVAL;
        assert_eq!(closing.next_step(pace, start), Step::Wait(later));
        assert_eq!(closing.next_step(pace, later), Step::Scan);
        closing.found(vec![session(1)], later + SCAN_INTERVAL);
        closing.next_step(pace, later);
        assert_eq!(closing.next_step(pace, later + STEP), Step::Close(vec![session(1)]));
    }

    #[test]
    fn stall_causes_no_burst() {
        let start = Instant::now();
        let mut closing = Closing::new(1, start);
        let pace = Pace::shared(10, 0, 1);
        let late = start + Duration::from_secs(60);
        closing.found((0..1000).map(session).collect(), late + SCAN_INTERVAL);
        closing.next_step(pace, start);
        let Step::Close(closed) = closing.next_step(pace, late) else {
            panic!("some are due");
        };
        assert!(closed.len() <= 2, "{}", closed.len());
    }
}
