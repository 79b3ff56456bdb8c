//! A sparse ring of samples at one resolution. Steps without traffic take no memory.

use std::collections::VecDeque;

use guideway_plan::traffic::{History, Rates, Resolution};
use guideway_plan::values::UnixMillis;

use super::delta::Totals;

/// The ring grows by this many samples, since doubling would overshoot its limit.
const GROWTH: usize = 32;

/// Samples in ascending order of their steps.
#[derive(Debug)]
pub(super) struct Ring {
    resolution: Resolution,
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Steps since the Unix epoch.
    step: u32,
    active: u32,
    sessions: u32,
    errors: u32,
    bytes: [f32; 2],
}

// docs/operations/sizing.md has the size of the history that follows from this.
const _: () = assert!(size_of::<Sample>() == 24);

/// The step that contains a time.
pub(super) fn step_of(time: UnixMillis, resolution: Resolution) -> u32 {
    saturated(time.0 / 1000 / resolution.step_seconds())
}

impl Ring {
    pub(super) fn new(resolution: Resolution) -> Ring {
        Ring {
            resolution,
            samples: VecDeque::new(),
        }
    }

    /// Adds to the current step. `active` is the number of open sessions afterwards.
    pub(super) fn add(&mut self, delta: &Totals, active: u64, now: UnixMillis) {
        let step = step_of(now, self.resolution);
        // A worker that read the clock just before a step began adds to that step. Anything newer means that the clock
        // was set back.
        while self
            .samples
            .back()
            .is_some_and(|last| last.step > step.saturating_add(1))
        {
            self.samples.pop_back();
        }
        if self.samples.back().is_none_or(|last| last.step < step) {
            // All complete steps, and the current one.
            let limit = self.resolution.steps() + 1;
            if self.samples.len() == limit {
                self.samples.pop_front();
            } else if self.samples.len() == self.samples.capacity() {
                self.samples.reserve_exact(GROWTH.min(limit - self.samples.len()));
            }
            self.samples.push_back(Sample {
                step,
                ..Sample::default()
            });
        }
        if let Some(sample) = self.samples.back_mut() {
            sample.active = saturated(active);
            sample.sessions = sample.sessions.saturating_add(saturated(delta.sessions));
            sample.errors = sample.errors.saturating_add(saturated(delta.errors));
            sample.bytes[0] += delta.bytes[0] as f32;
            sample.bytes[1] += delta.bytes[1] as f32;
        }
    }

    /// Means over the current step and the one before it.
    pub(super) fn rates(&self, now: UnixMillis) -> Rates {
        let step_ms = self.resolution.step_seconds() * 1000;
        let seconds = (step_ms + now.0 % step_ms) as f64 / 1000.0;
        let first = step_of(now, self.resolution).saturating_sub(1);
        let mut rates = Rates::default();
        for sample in self.samples.iter().rev().take_while(|sample| sample.step >= first) {
            rates.sessions += f64::from(sample.sessions) / seconds;
            rates.errors += f64::from(sample.errors) / seconds;
            rates.bytes[0] += f64::from(sample.bytes[0]) / seconds;
            rates.bytes[1] += f64::from(sample.bytes[1]) / seconds;
        }
        rates
    }

    /// The last `steps` complete steps.
    pub(super) fn window(&self, steps: usize, now: UnixMillis) -> History {
        let end = step_of(now, self.resolution);
        let start = end.saturating_sub(saturated(steps.min(self.resolution.steps()) as u64));
        let mut next = self.samples.partition_point(|sample| sample.step < start);
        let mut active = next.checked_sub(1).map_or(0, |before| self.samples[before].active);
        let mut history = History::default();
        for step in start..end {
            let found = self.samples.get(next).filter(|sample| sample.step == step);
            if let Some(sample) = found {
                active = sample.active;
                next += 1;
            }
            let sample = found.copied().unwrap_or_default();
            history.active.push(u64::from(active));
            history.sessions.push(u64::from(sample.sessions));
            history.errors.push(u64::from(sample.errors));
            history.bytes[0].push(whole(sample.bytes[0]));
            history.bytes[1].push(whole(sample.bytes[1]));
        }
        history
    }
}

fn saturated(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is a sum of byte counts"
)]
fn whole(bytes: f32) -> u64 {
    bytes as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    fn at(seconds: u64) -> UnixMillis {
        UnixMillis(START_MS + seconds * 1000)
    }

    fn sessions(sessions: u64) -> Totals {
        Totals {
            sessions,
            ..Totals::default()
        }
    }

    #[test]
    fn idle_steps_have_no_sessions_and_keep_the_active_count() {
        let mut ring = Ring::new(Resolution::Fine);
        ring.add(&sessions(2), 2, at(1));
        ring.add(&sessions(3), 5, at(9));
        ring.add(&sessions(1), 4, at(31));
        ring.add(&sessions(29), 0, at(41));
        let history = ring.window(5, at(45));
        assert_eq!(history.sessions, [0, 5, 0, 0, 1]);
        assert_eq!(history.active, [0, 5, 5, 5, 4]);
        assert_eq!(ring.window(2, at(45)).active, [5, 4]);
        assert!((ring.rates(at(45)).sessions - 2.0).abs() < 1e-9, "30 sessions in 15 s");
    }

    #[test]
    fn ring_holds_its_whole_window_and_no_more() {
        for resolution in [Resolution::Fine, Resolution::Coarse] {
            let mut ring = Ring::new(resolution);
            for step in 0..=1000 {
                ring.add(&sessions(step), 0, at(step * resolution.step_seconds()));
            }
            assert_eq!(ring.samples.capacity(), resolution.steps() + 1);
            let history = ring.window(usize::MAX, at(1000 * resolution.step_seconds()));
            let expected: Vec<u64> = (1000 - resolution.steps() as u64..1000).collect();
            assert_eq!(history.sessions, expected);
        }
    }

    #[test]
    fn history_continues_after_the_clock_was_set_back() {
        let mut ring = Ring::new(Resolution::Fine);
        ring.add(&sessions(1), 0, at(0));
        ring.add(&sessions(2), 0, at(5000));
        ring.add(&sessions(3), 0, at(10));
        assert_eq!(ring.window(2, at(20)).sessions, [1, 3]);
    }
}
