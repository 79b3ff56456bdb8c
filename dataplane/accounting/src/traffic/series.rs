//! The statistics of one key, summed over all workers.

use guideway_plan::traffic::{Latencies, Resolution, Stats, Window};
use guideway_plan::values::UnixMillis;

use super::delta::{Delta, Totals};
use super::history::{Ring, step_of};
use super::timings::Recent;
use crate::close_reason::CloseReason;

#[derive(Debug)]
pub(super) struct Series {
    totals: Totals,
    /// Connect times by coarse step: even steps in the first, odd ones in the second.
    connect_times: [(u32, Latencies); 2],
    /// As [`Timings::samples`](super::timings::Timings::samples).
    timings: [Recent; 3],
    retransmits: [u64; 2],
    fine: Ring,
    coarse: Ring,
    updated: UnixMillis,
}

impl Series {
    pub(super) fn add(&mut self, delta: &Delta, now: UnixMillis) {
        self.updated = now;
        self.totals.add(&delta.totals);
        let active = self.active();
        self.fine.add(&delta.totals, active, now);
        self.coarse.add(&delta.totals, active, now);
        (self.timings.iter_mut().zip(&delta.timings.samples)).for_each(|(recent, samples)| recent.add(samples, now));
        self.retransmits = [0, 1].map(|side| self.retransmits[side] + delta.timings.retransmits[side]);
        let step = step_of(now, Resolution::Coarse);
        let (known, latencies) = &mut self.connect_times[step as usize % 2];
        if *known != step {
            *known = step;
            *latencies = Latencies::default();
        }
        for (bucket, count) in delta.connect_times.iter().enumerate() {
            latencies.add(bucket, u64::from(*count));
        }
    }

    /// Forgets everything but the open sessions, whose ends are still to be counted.
    pub(super) fn reset(&mut self) {
        let active = self.totals.active;
        *self = Series::default();
        self.totals.active = active;
    }

    /// Time since the last traffic; zero while sessions are open.
    pub(super) fn idle_ms(&self, now: UnixMillis) -> u64 {
        if self.active() > 0 {
            0
        } else {
            now.0.saturating_sub(self.updated.0)
        }
    }

    pub(super) fn read(&self, window: Option<Window>, now: UnixMillis) -> Stats {
        let totals = &self.totals;
        let reasons = CloseReason::ALL
            .iter()
            .zip(totals.closed)
            .filter(|(_, count)| *count > 0);
        let mut connect_times = Latencies::default();
        for (step, latencies) in &self.connect_times {
            if step.abs_diff(step_of(now, Resolution::Coarse)) <= 1 {
                connect_times.merge(latencies);
            }
        }
        let history = window.map(|window| match window.resolution {
            Resolution::Fine => self.fine.window(window.steps, now),
            Resolution::Coarse => self.coarse.window(window.steps, now),
        });
        let [response_times, round_trip_times @ ..] = self.timings.each_ref().map(|recent| recent.read(now));
        Stats {
            response_times,
            round_trip_times,
            retransmits: self.retransmits,
            active: self.active(),
            sessions: totals.sessions,
            bytes: totals.bytes,
            errors: totals.errors,
            connect_failures: totals.connect_failures,
            retries: totals.retries,
            denials: totals.denials,
            timeouts: totals.timeouts,
            resets: totals.resets,
            close_reasons: reasons
                .map(|(reason, count)| (reason.as_str().to_owned(), count))
                .collect(),
            connect_times,
            rates: self.fine.rates(now),
            history: history.unwrap_or_default(),
        }
    }

    fn active(&self) -> u64 {
        u64::try_from(self.totals.active).unwrap_or(0)
    }
}

impl Default for Series {
    fn default() -> Series {
        Series {
            totals: Totals::default(),
            connect_times: Default::default(),
            timings: Default::default(),
            retransmits: [0; 2],
            fine: Ring::new(Resolution::Fine),
            coarse: Ring::new(Resolution::Coarse),
            updated: UnixMillis(0),
        }
    }
}
