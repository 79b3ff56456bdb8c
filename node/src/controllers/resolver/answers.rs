//! Tracks DNS results, refresh times, and agreed addresses that have been absent long enough to remove. Pure: results
//! and time are passed in.

mod slots;
mod srv;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_plan::fair;
use guideway_resources::srv::{SrvGroup, lookup_key_of};
use guideway_state::naming::Answer;

pub(super) use self::srv::ResolvedSrv;

/// Maximum number of names. Beyond it the namespaces get equal shares, and each one's first names in sort order are resolved.
const MAX_NAMES: usize = 4096;

/// How many of a namespace's names beyond that are reported as failing. Each report is replicated.
const REPORTED_BEYOND: usize = 16;

/// Minimum TTL.
const MIN_TTL: Duration = Duration::from_secs(1);

/// Maximum TTL, so that new endpoints are found within minutes.
const MAX_TTL: Duration = Duration::from_secs(300);

/// Retry interval after a failed lookup.
const RETRY: Duration = Duration::from_secs(5);

/// Consecutive failures before a previously resolved name counts as failing, so that one lost datagram is ignored.
const FAILURES: u32 = 2;

/// For servers that return a random 1/N of the addresses, an address must be absent from N times this many consecutive
/// answers. That happens by chance about once in tens of thousands.
const PARTIAL: usize = 10;

/// Maximum addresses per name whose last appearance is tracked.
const SEEN: usize = 256;

/// The result of a successful lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    /// Empty only for an SRV group that the answer lacks.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// The remaining TTL.
    pub(super) ttl: Duration,
    /// Whether both the A and the AAAA query were answered. If not, the other family is unknown.
    pub(super) is_complete: bool,
}

impl Resolved {
    fn lacks(&self, address: IpAddr) -> bool {
        let mut found = self.addresses.iter();
        let is_answered = self.is_complete || found.any(|found| found.is_ipv4() == address.is_ipv4());
        is_answered && !self.addresses.contains(&address)
    }
}

/// The lookup state of all names.
pub(super) struct Answers {
    keep: Duration,
    tracked: BTreeMap<String, NameState>,
    answers: BTreeMap<String, Answer>,
    beyond: usize,
}

/// The lookup state of one name.
#[derive(Default)]
struct NameState {
    /// The namespace whose share its lookups use.
    namespace: String,
    /// When the next lookup is due; `None` until the name is first scheduled.
    due: Option<Instant>,
    /// When the lookup in flight began.
    started: Option<Instant>,
    failures: u32,
    missing: BTreeMap<IpAddr, Missing>,
    /// The number of answers so far.
    answers: usize,
    /// The index of the last answer that contained each address, for up to [`SEEN`] addresses.
    seen: BTreeMap<IpAddr, usize>,
    /// The indexes of the last two answers in which an absent address reappeared.
    returned: [usize; 2],
    /// The addresses of the last answer.
    found: BTreeSet<IpAddr>,
    /// Whether the last answer had every agreed address, or equalled the one before it. A random subset does neither.
    was_whole: bool,
    /// For an SRV name, the state of each group.
    groups: BTreeMap<SrvGroup, NameState>,
}

/// An agreed address that answers lack.
struct Missing {
    since: Instant,
    /// The longest TTL of those answers: a resolver that caches counts it down.
    ttl: Duration,
    /// Consecutive answers without the address.
    answers: usize,
    /// Whether the name's answers looked whole when they omitted it.
    is_withdrawn: bool,
}

impl Answers {
    /// `keep` is how long an address must be missing at least from answers that may be subsets.
    pub(super) fn new(keep: Duration) -> Answers {
        Answers {
            keep,
            tracked: BTreeMap::new(),
            answers: BTreeMap::new(),
            beyond: 0,
        }
    }

    /// Sets the names to resolve, each with the namespace whose share it uses.
    pub(super) fn follow<'a>(&mut self, names: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut wanted = fair::interleave(names, |(_, namespace)| *namespace);
        let mut beyond = wanted.split_off(wanted.len().min(MAX_NAMES));
        self.beyond = beyond.len();
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        beyond.retain(|(_, namespace)| {
            *counts.entry(namespace).and_modify(|count| *count += 1).or_default() < REPORTED_BEYOND
        });
        let wanted = BTreeMap::from_iter(wanted);
        self.tracked.retain(|name, _| wanted.contains_key(name.as_str()));
        self.answers
            .retain(|key, _| self.tracked.contains_key(lookup_key_of(key)));
        for (name, namespace) in wanted {
            namespace.clone_into(&mut self.tracked.entry(name.to_owned()).or_default().namespace);
        }
        let problem =
            format!("not looked up: a node resolves at most {MAX_NAMES} names, and the namespace's share is taken");
        self.answers.extend(
            beyond
                .into_iter()
                .map(|(name, _)| (name.to_owned(), failed(problem.clone()))),
        );
    }

    /// Records a lookup's result; `known` holds the cluster's agreed addresses.
    pub(super) fn take(&mut self, name: &str, answer: Result<Resolved, String>, known: &[IpAddr], now: Instant) {
        // The name is no longer in use.
        let Some(tracked) = self.tracked.get_mut(name) else {
            return;
        };
        tracked.started = None;
        let result = self.answers.entry(name.to_owned()).or_default();
        match answer {
            Ok(resolved) => {
                let resolved = Resolved {
                    ttl: resolved.ttl.clamp(MIN_TTL, MAX_TTL),
                    ..resolved
                };
                tracked.due = Some(now + resolved.ttl);
                tracked.failures = 0;
                result.missed = tracked.missed(&resolved, known, self.keep, now);
                result.found = resolved.addresses;
                result.problem = None;
            }
            Err(problem) => {
                tracked.due = Some(now + RETRY);
                tracked.failures = tracked.failures.saturating_add(1);
                if tracked.failures >= FAILURES || result.found.is_empty() {
                    *result = failed(problem);
                }
            }
        }
    }

    /// The latest result of each name.
    pub(super) fn all(&self) -> &BTreeMap<String, Answer> {
        &self.answers
    }

    /// The numbers of tracked names, failing names, and names over the limit.
    pub(super) fn counts(&self) -> [usize; 3] {
        let failing = self
            .answers
            .iter()
            .filter(|(key, answer)| answer.problem.is_some() && SrvGroup::of(key).is_none());
        [self.tracked.len(), failing.count(), self.beyond]
    }
}

fn failed(problem: String) -> Answer {
    Answer {
        problem: Some(problem),
        ..Answer::default()
    }
}

impl NameState {
    /// Records an answer, and returns the agreed addresses that have been absent long enough to remove.
    fn missed(&mut self, resolved: &Resolved, known: &[IpAddr], keep: Duration, now: Instant) -> BTreeSet<IpAddr> {
        self.track_absences(resolved, known, now);
        let of_subsets = self.required_absences(known.len());
        let missed = self.missing.iter().filter(|(_, missing)| {
            let is_overdue = now.duration_since(missing.since) >= keep.max(3 * missing.ttl);
            match of_subsets {
                Some(absences) => is_overdue && missing.answers >= absences,
                None => is_overdue || missing.is_withdrawn,
            }
        });
        missed.map(|(address, _)| *address).collect()
    }

    /// Consecutive absences needed to remove an address if addresses keep reappearing, which indicates that the server returns random
    /// subsets.
    fn required_absences(&self, known: usize) -> Option<usize> {
        let many = PARTIAL * known.div_ceil(self.found.len().max(1));
        let [_, before] = self.returned;
        (before > 0 && self.answers - before <= many).then_some(many)
    }

    fn track_absences(&mut self, resolved: &Resolved, known: &[IpAddr], now: Instant) {
        self.answers += 1;
        let is_repeated = self.answers > 1 && self.found == resolved.addresses;
        let is_whole = is_repeated || !known.iter().any(|address| resolved.lacks(*address));
        let is_withdrawn = std::mem::replace(&mut self.was_whole, is_whole) || is_repeated;
        self.found.clone_from(&resolved.addresses);
        let is_back = |address: &IpAddr| self.seen.get(address).is_some_and(|last| last + 1 < self.answers);
        if resolved.addresses.iter().any(is_back) {
            self.returned = [self.answers, self.returned[0]];
        }
        let now_seen = resolved.addresses.iter().map(|address| (*address, self.answers));
        self.seen.extend(now_seen);
        while self.seen.len() > SEEN {
            let oldest = self
                .seen
                .iter()
                .min_by_key(|(_, last)| **last)
                .map(|(address, _)| *address);
            oldest.and_then(|address| self.seen.remove(&address));
        }
        let is_missing = |address: &IpAddr| known.contains(address) && resolved.lacks(*address);
        self.missing.retain(|address, _| is_missing(address));
        for address in known.iter().filter(|address| is_missing(address)) {
            let fresh = Missing {
                since: now,
                ttl: resolved.ttl,
                answers: 0,
                is_withdrawn,
            };
            let missing = self.missing.entry(*address).or_insert(fresh);
            missing.answers += 1;
            missing.is_withdrawn |= is_withdrawn;
            missing.ttl = missing.ttl.max(resolved.ttl);
        }
    }
}

#[cfg(test)]
mod tests;
