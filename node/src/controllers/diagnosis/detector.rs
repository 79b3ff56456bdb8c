//! Detects causes of failures from counters, with hysteresis. Pure: the time is passed in.
//!
//! A cause is raised when it occurs [`MIN_OCCURRENCES`] times in a window and reaches its
//! [threshold](Cause::share_percent). It clears when the window has traffic and the rate is below half the threshold,
//! or after [`QUIET_SECONDS`] without an occurrence. The gap prevents flapping. A cause with a 100% threshold clears on
//! the first success.
//!
//! A change of a service may have corrected the cause, so its pairs then start again from their present counters.
//!
//! A refused datagram of a one-way flow is the exception. Its sender cannot notice the loss, and the flow moves at
//! once, so there may be no second one. It is raised immediately, and clears only after [`QUIET_SECONDS`].

use std::collections::BTreeMap;

use guideway_plan::diagnosis::{Basis, Cause, Counts, Finding, Subject};

/// The sliding window spans between one and two times this length.
const WINDOW_SECONDS: u64 = 10;
/// Minimum occurrences to raise a cause, and minimum traffic to clear it.
const MIN_OCCURRENCES: u64 = 3;
/// A cause clears after this long without an occurrence, even without traffic.
const QUIET_SECONDS: u64 = 120;
/// A finding gets new figures once its share has changed by so many points.
const NOTABLE_PERCENT: u64 = 20;

/// Turns a node's failure counters into diagnoses.
#[derive(Debug, Default)]
pub(super) struct Detector {
    subjects: BTreeMap<Subject, RouteState>,
    /// Samples of the kernel's `udpNoPorts` counter.
    no_ports_count: Option<Window<u64>>,
}

/// Detector state of one listener-route pair.
#[derive(Debug)]
struct RouteState {
    window: Window<Counts>,
    /// The count of first requests at the previous two samples, whose replies have had time to arrive.
    earlier_requests: [u64; 2],
    /// Net sessions admitted while a limit was refusing others.
    admitted: Window<u64>,
    found: BTreeMap<Cause, ActiveDiagnosis>,
}

/// An active diagnosis.
#[derive(Debug)]
struct ActiveDiagnosis {
    finding: Finding,
    /// When the finding's figures were taken.
    measured: u64,
    last_seen: u64,
    /// A one-way flow has lost datagrams, so successful traffic does not clear the diagnosis.
    is_latched: bool,
}

impl ActiveDiagnosis {
    /// Whether the current figures tell an operator something else. Each new finding costs a write to the log.
    fn is_outdated(&self, now: u64, current: &Finding) -> bool {
        let percent = |finding: &Finding| finding.seen * 100 / finding.of.max(1);
        let (before, after) = (percent(&self.finding), percent(current));
        let age = now.saturating_sub(self.measured);
        if before >= 100 && after < 100 {
            return true;
        }
        let has_changed = before.abs_diff(after) >= NOTABLE_PERCENT || (before < 100 && after >= 100);
        (has_changed && age >= WINDOW_SECONDS) || (self.finding.endpoint != current.endpoint && age >= QUIET_SECONDS)
    }
}

/// Two earlier samples of a counter. The current value is compared with the older.
#[derive(Debug)]
struct Window<T> {
    older: (u64, T),
    newer: (u64, T),
    last: T,
}

impl<T: Copy> Window<T> {
    fn starting(now: u64, value: T) -> Window<T> {
        Window {
            older: (now, value),
            newer: (now, value),
            last: value,
        }
    }

    fn push(&mut self, now: u64, value: T) {
        if now.saturating_sub(self.newer.0) >= WINDOW_SECONDS {
            self.older = std::mem::replace(&mut self.newer, (now, value));
        }
        self.last = value;
    }
}

impl Detector {
    /// Processes the counters at `now`, in monotonic seconds. Forgets pairs that no longer have counters.
    pub(super) fn sample(&mut self, now: u64, counts: BTreeMap<Subject, Counts>, no_ports_count: u64) {
        let window = self
            .no_ports_count
            .get_or_insert_with(|| Window::starting(now, no_ports_count));
        let new_no_ports = no_ports_count.saturating_sub(window.older.1);
        window.push(now, no_ports_count);
        self.subjects.retain(|subject, _| counts.contains_key(subject));
        for (subject, counts) in counts {
            let route_state = self.subjects.entry(subject).or_insert_with(|| RouteState::begin(now));
            route_state.sample(now, &counts, new_no_ports);
        }
    }

    /// Forgets the failures up to the last sample of each pair whose service has changed.
    pub(super) fn follow_changes(&mut self, now: u64, has_changed: impl Fn(&Subject) -> bool) {
        for (subject, route_state) in &mut self.subjects {
            if has_changed(subject) {
                route_state.restart(now);
            }
        }
    }

    /// The active diagnoses, in order.
    pub(super) fn findings(&self) -> BTreeMap<Subject, Vec<Finding>> {
        let found = self
            .subjects
            .iter()
            .filter(|(_, route_state)| !route_state.found.is_empty());
        let findings =
            |route_state: &RouteState| route_state.found.values().map(|found| found.finding.clone()).collect();
        found
            .map(|(subject, route_state)| (subject.clone(), findings(route_state)))
            .collect()
    }
}

impl RouteState {
    /// Starts from zero counters one second ago.
    fn begin(now: u64) -> RouteState {
        RouteState {
            window: Window::starting(now.saturating_sub(1), Counts::default()),
            earlier_requests: [0; 2],
            admitted: Window::starting(now.saturating_sub(1), 0),
            found: BTreeMap::new(),
        }
    }

    /// Forgets all that has been counted so far.
    fn restart(&mut self, now: u64) {
        self.window = Window::starting(now, self.window.last);
        self.admitted = Window::starting(now, self.admitted.last);
        self.earlier_requests = [requests(&self.window.last); 2];
        self.found.clear();
    }

    fn sample(&mut self, now: u64, counts: &Counts, no_ports_count: u64) {
        let was_reset = counts.of.iter().zip(&self.window.last.of).any(|(now, last)| now < last);
        if was_reset {
            self.window = Window::starting(now.saturating_sub(1), Counts::default());
            self.admitted = Window::starting(now.saturating_sub(1), 0);
            self.earlier_requests = [0; 2];
        }
        let refused = |counts: &Counts| counts.seen[Cause::SessionLimit.index()];
        let new_sessions = counts.served.saturating_sub(self.window.last.served);
        let is_full = refused(&self.window.last) > refused(&self.window.older.1);
        self.admitted.last += if is_full { new_sessions } else { 0 };
        for cause in Cause::ALL {
            let (seen, of) = self.numbers(cause, counts, no_ports_count);
            let is_new = match cause {
                Cause::NoReplies | Cause::RepliesFromElsewhere => {
                    seen > 0 && requests(counts) > requests(&self.window.last)
                }
                _ => counts.seen[cause.index()] > self.window.last.seen[cause.index()],
            };
            self.decide(now, cause, (seen, of), is_new, counts);
        }
        self.earlier_requests = [self.earlier_requests[1], requests(counts)];
        self.window.push(now, *counts);
        self.admitted.push(now, self.admitted.last);
    }

    /// A cause's occurrences in the window, and the denominator of its rate.
    fn numbers(&self, cause: Cause, counts: &Counts, no_ports_count: u64) -> (u64, u64) {
        let older = &self.window.older.1;
        let basis = cause.basis() as usize;
        let of = counts.of[basis].saturating_sub(older.of[basis]);
        let seen = |cause: Cause| counts.seen[cause.index()].saturating_sub(older.seen[cause.index()]);
        let unanswered = if replies(counts) == replies(older) {
            self.earlier_requests[0].saturating_sub(requests(older))
        } else {
            0
        };
        match cause {
            Cause::NoReplies => (unanswered, unanswered.max(if unanswered == 0 { of } else { 0 })),
            // Datagrams to a closed local endpoint also increment `udpNoPorts`.
            Cause::RepliesFromElsewhere if seen(Cause::DatagramsRefused) == 0 => (no_ports_count.min(unanswered), of),
            Cause::RepliesFromElsewhere => (0, of),
            Cause::SessionLimit => (
                seen(cause),
                of.max(seen(cause)) + self.admitted.last - self.admitted.older.1,
            ),
            _ if cause.spares_served() => (seen(cause), of.max(seen(cause)) + counts.served),
            _ => (seen(cause), of.max(seen(cause))),
        }
    }

    fn decide(&mut self, now: u64, cause: Cause, (seen, of): (u64, u64), is_new: bool, counts: &Counts) {
        let share = seen.saturating_mul(100);
        let wanted = of.saturating_mul(cause.share_percent());
        let is_latched = cause == Cause::DatagramsRefused && counts.one_way_refused > self.window.last.one_way_refused;
        let is_frequent = seen >= MIN_OCCURRENCES && share >= wanted;
        let seconds = now.saturating_sub(self.window.older.0).max(1);
        let finding = || Finding {
            cause,
            seen,
            of,
            seconds,
            endpoint: counts.endpoints[cause.index()],
            detail: match cause {
                Cause::EndpointHandshakeFailed => counts.endpoint_tls_error.map(str::to_owned),
                Cause::BadClientCertificate => counts.client_tls_error.map(str::to_owned),
                _ => None,
            },
        };
        let Some(found) = self.found.get_mut(&cause) else {
            if is_latched || is_frequent {
                let active = ActiveDiagnosis {
                    finding: finding(),
                    measured: now,
                    last_seen: now,
                    is_latched,
                };
                self.found.insert(cause, active);
            }
            return;
        };
        if is_frequent && found.is_outdated(now, &finding()) {
            (found.finding, found.measured) = (finding(), now);
        }
        if is_new {
            found.last_seen = now;
        }
        found.is_latched |= is_latched;
        // A 100% threshold clears on the first success.
        let is_less = share < wanted && (cause.share_percent() == 100 || share.saturating_mul(2) < wanted);
        let is_better = of >= MIN_OCCURRENCES && is_less && !found.is_latched;
        let is_quiet = now.saturating_sub(found.last_seen) >= QUIET_SECONDS;
        if is_better || is_quiet {
            self.found.remove(&cause);
        }
    }
}

/// Counts only first requests, because later datagrams, such as keepalives, may need no reply.
fn requests(counts: &Counts) -> u64 {
    counts.of[Basis::FirstRequests as usize]
}

fn replies(counts: &Counts) -> u64 {
    counts.of[Basis::Replies as usize]
}

#[cfg(test)]
mod tests;
