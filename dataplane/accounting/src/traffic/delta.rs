//! The counters behind traffic statistics.

use std::time::Duration;

use guideway_plan::node::Protocol;
use guideway_plan::traffic::{Latencies, Outcome};

use super::outcome::{is_error, outcome};
use super::timings::Timings;
use crate::close_reason::CloseReason;

const REASONS: usize = CloseReason::ALL.len();

/// What has happened between two flushes. [`Stats`](guideway_plan::traffic::Stats) describes the fields.
#[derive(Debug)]
pub(crate) struct Delta {
    pub(crate) totals: Totals,
    pub(super) connect_times: [u32; Latencies::BUCKETS],
    pub(crate) timings: Timings,
}

/// The counters that are summed from the start of the node.
#[derive(Debug)]
pub(crate) struct Totals {
    pub(crate) active: i64,
    pub(crate) sessions: u64,
    pub(crate) bytes: [u64; 2],
    pub(crate) errors: u64,
    pub(crate) connect_failures: u64,
    pub(crate) retries: u64,
    pub(super) denials: u64,
    pub(super) timeouts: u64,
    pub(super) resets: u64,
    pub(super) closed: [u64; REASONS],
}

impl Delta {
    pub(crate) fn connected(&mut self, took: Duration) {
        self.connect_times[Latencies::bucket(took)] += 1;
    }

    /// A session has ended. Unless `may_be_error`, its error has been counted already.
    pub(crate) fn closed(&mut self, reason: CloseReason, protocol: Protocol, may_be_error: bool) {
        let totals = &mut self.totals;
        totals.closed[reason.index()] += 1;
        totals.errors += u64::from(may_be_error && is_error(reason, protocol));
        match outcome(reason, protocol) {
            Outcome::Denied => totals.denials += 1,
            Outcome::Timeout => totals.timeouts += 1,
            Outcome::Reset => totals.resets += 1,
            Outcome::Normal | Outcome::Failed => {}
        }
    }
}

impl Totals {
    pub(super) fn add(&mut self, other: &Totals) {
        self.active += other.active;
        self.sessions += other.sessions;
        self.bytes[0] += other.bytes[0];
        self.bytes[1] += other.bytes[1];
        self.errors += other.errors;
        self.connect_failures += other.connect_failures;
        self.retries += other.retries;
        self.denials += other.denials;
        self.timeouts += other.timeouts;
        self.resets += other.resets;
        for (sum, count) in self.closed.iter_mut().zip(&other.closed) {
            *sum += count;
        }
    }
}

impl Default for Delta {
    fn default() -> Delta {
        Delta {
            totals: Totals::default(),
            connect_times: [0; Latencies::BUCKETS],
            timings: Timings::default(),
        }
    }
}

impl Default for Totals {
    fn default() -> Totals {
        Totals {
            active: 0,
            sessions: 0,
            bytes: [0; 2],
            errors: 0,
            connect_failures: 0,
            retries: 0,
            denials: 0,
            timeouts: 0,
            resets: 0,
            closed: [0; REASONS],
        }
    }
}
