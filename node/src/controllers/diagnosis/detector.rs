//! Detects causes of failures from counters, with hysteresis. Pure: the time is passed in.
//!
//! From counts to causes, with some patience on the way in and on the way out. Pure: the time is handed in.
//!
//! A cause is named when it was seen [`LEAST`] times within a window and in its [share](Cause::share_percent) of what it is
//! out of. It is over when there was traffic in the window and it was less than half that share, or when it was not seen for
//! [`QUIET_SECONDS`]. In between it stays, so that it does not flap. That everybody meets it is over with the first who does not.
//!
//! A refused datagram of a one-way flow is the exception. Its sender cannot notice the loss, and the flow moves at once, so there may
//! be no second one. It is named the first time, and is over only after [`QUIET_SECONDS`].

use std::collections::BTreeMap;

use guideway_model::diagnosis::{Basis, Cause, Counts, Finding, Subject};

/// A window is as long, and up to twice as long while the next one fills.
const WINDOW_SECONDS: u64 = 10;
/// Seen less often it may be chance; there must also be as much traffic for a cause to be over.
const LEAST: u64 = 3;
/// A cause that was not seen for so long is over, though nobody can tell.
const QUIET_SECONDS: u64 = 120;

/// Judges what is counted on a node.
#[derive(Debug, Default)]
pub(super) struct Detector {
    subjects: BTreeMap<Subject, Course>,
    /// Datagrams that no socket took, as of the last looks.
    strays: Option<Window<u64>>,
}

/// What is known of one subject.
#[derive(Debug)]
struct Course {
    window: Window<Counts>,
    /// First requests at the two looks before this one: their replies have had time to come.
    asked: [u64; 2],
    /// Sessions that have come in while a limit refused others, as far as they have stayed from one look to the next.
    let_in: Window<u64>,
    found: BTreeMap<Cause, Found>,
}

/// A cause that is named.
#[derive(Debug)]
struct Found {
    finding: Finding,
    last_seen: u64,
    /// A one-way flow has lost datagrams: that traffic flows again does not end it.
    is_latched: bool,
}

/// Two values of the past, of which the older is what the present one is compared with.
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

    fn pass(&mut self, now: u64, value: T) {
        if now.saturating_sub(self.newer.0) >= WINDOW_SECONDS {
            self.older = std::mem::replace(&mut self.newer, (now, value));
        }
        self.last = value;
    }
}

impl Detector {
    /// Takes what is counted at `now`, in seconds since some start. Subjects that are not counted any more are forgotten.
    pub(super) fn look(&mut self, now: u64, counts: BTreeMap<Subject, Counts>, strays: u64) {
        let window = self.strays.get_or_insert_with(|| Window::starting(now, strays));
        let new_strays = strays.saturating_sub(window.older.1);
        window.pass(now, strays);
        self.subjects.retain(|subject, _| counts.contains_key(subject));
        for (subject, counts) in counts {
            let course = self.subjects.entry(subject).or_insert_with(|| Course::begin(now));
            course.look(now, &counts, new_strays);
        }
    }

    /// What is found now, ordered.
    pub(super) fn findings(&self) -> BTreeMap<Subject, Vec<Finding>> {
        let found = self.subjects.iter().filter(|(_, course)| !course.found.is_empty());
        let findings = |course: &Course| course.found.values().map(|found| found.finding.clone()).collect();
        found
            .map(|(subject, course)| (subject.clone(), findings(course)))
            .collect()
    }

    /// How many causes are named.
    pub(super) fn count(&self) -> usize {
        self.subjects.values().map(|course| course.found.len()).sum()
    }
}

impl Course {
    /// Of a subject that had not been counted a second ago.
    fn begin(now: u64) -> Course {
        Course {
            window: Window::starting(now.saturating_sub(1), Counts::default()),
            asked: [0; 2],
            let_in: Window::starting(now.saturating_sub(1), 0),
            found: BTreeMap::new(),
        }
    }

    fn look(&mut self, now: u64, counts: &Counts, strays: u64) {
        let began_anew = counts.of.iter().zip(&self.window.last.of).any(|(now, last)| now < last);
        if began_anew {
            self.window = Window::starting(now.saturating_sub(1), Counts::default());
            self.let_in = Window::starting(now.saturating_sub(1), 0);
            self.asked = [0; 2];
        }
        let refused = |counts: &Counts| counts.seen[Cause::SessionLimit.index()];
        let come = counts.served.saturating_sub(self.window.last.served);
        let is_full = refused(&self.window.last) > refused(&self.window.older.1);
        self.let_in.last += if is_full { come } else { 0 };
        for cause in Cause::ALL {
            let (seen, of) = self.numbers(cause, counts, strays);
            let is_new = match cause {
                Cause::NoReplies | Cause::RepliesFromElsewhere => {
                    seen > 0 && requests(counts) > requests(&self.window.last)
                }
                _ => counts.seen[cause.index()] > self.window.last.seen[cause.index()],
            };
            self.decide(now, cause, (seen, of), is_new, counts);
        }
        self.asked = [self.asked[1], requests(counts)];
        self.window.pass(now, *counts);
        self.let_in.pass(now, self.let_in.last);
    }

    /// How often a cause was seen within the window, and out of how much.
    fn numbers(&self, cause: Cause, counts: &Counts, strays: u64) -> (u64, u64) {
        let older = &self.window.older.1;
        let basis = cause.basis() as usize;
        let of = counts.of[basis].saturating_sub(older.of[basis]);
        let seen = |cause: Cause| counts.seen[cause.index()].saturating_sub(older.seen[cause.index()]);
        let unanswered = if replies(counts) == replies(older) {
            self.asked[0].saturating_sub(requests(older))
        } else {
            0
        };
        match cause {
            Cause::NoReplies => (unanswered, unanswered.max(if unanswered == 0 { of } else { 0 })),
            // A datagram to a closed port of this very machine is one that no socket takes, too.
            Cause::RepliesFromElsewhere if seen(Cause::DatagramsRefused) == 0 => (strays.min(unanswered), of),
            Cause::RepliesFromElsewhere => (0, of),
            Cause::SessionLimit => (
                seen(cause),
                of.max(seen(cause)) + self.let_in.last - self.let_in.older.1,
            ),
            _ if cause.spares_served() => (seen(cause), of.max(seen(cause)) + counts.served),
            _ => (seen(cause), of.max(seen(cause))),
        }
    }

    fn decide(&mut self, now: u64, cause: Cause, (seen, of): (u64, u64), is_new: bool, counts: &Counts) {
        let share = seen.saturating_mul(100);
        let wanted = of.saturating_mul(cause.share_percent());
        let is_latched = cause == Cause::DatagramsRefused && counts.one_way_refused > self.window.last.one_way_refused;
        let Some(found) = self.found.get_mut(&cause) else {
            if is_latched || (seen >= LEAST && share >= wanted) {
                let finding = Finding {
                    cause,
                    seen,
                    of,
                    seconds: now.saturating_sub(self.window.older.0).max(1),
                    endpoint: counts.endpoints[cause.index()],
                    detail: match cause {
                        Cause::EndpointHandshakeFailed => counts.endpoint_tls_error.map(str::to_owned),
                        Cause::BadClientCertificate => counts.client_tls_error.map(str::to_owned),
                        _ => None,
                    },
                };
                self.found.insert(
                    cause,
                    Found {
                        finding,
                        last_seen: now,
                        is_latched,
                    },
                );
            }
            return;
        };
        if is_new {
            found.last_seen = now;
        }
        found.is_latched |= is_latched;
        // That nobody is served is over with the first who is.
        let is_less = share < wanted && (cause.share_percent() == 100 || share.saturating_mul(2) < wanted);
        let is_better = of >= LEAST && is_less && !found.is_latched;
        let is_quiet = now.saturating_sub(found.last_seen) >= QUIET_SECONDS;
        if is_better || is_quiet {
            self.found.remove(&cause);
        }
    }
}

/// Who has been answered may send what needs no reply.
fn requests(counts: &Counts) -> u64 {
    counts.of[Basis::FirstRequests as usize]
}

fn replies(counts: &Counts) -> u64 {
    counts.of[Basis::Replies as usize]
}

#[cfg(test)]
mod tests;
