//! What this node's resolvers have said of each name, when it is to be asked again, and which agreed addresses have been missing
//! for long enough. Pure: it is given answers and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_model::naming::Answer;

/// Names that are looked up at most; of more the first in order are.
const MOST_NAMES: usize = 4096;

/// Shortest time that an answer is used, whatever its TTL.
const SHORTEST: Duration = Duration::from_secs(1);

/// Longest time that an answer is used, whatever its TTL: endpoints are to be found within minutes.
const LONGEST: Duration = Duration::from_secs(300);

/// How soon a name is asked for again that has no answer.
const RETRY: Duration = Duration::from_secs(5);

/// Failures in a row from which on a name that had an answer counts as failing: one lost datagram is no news.
const FAILURES: u32 = 2;

/// Answers on end that must lack an address where each is a part of the set, for each part that there is: chance leaves it out of so many
/// once in some ten thousand times.
const PARTIAL: usize = 10;

/// Addresses of a name of which it is remembered when they were last seen.
const SEEN: usize = 256;

/// What a resolver has said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    /// At least one.
    pub(super) addresses: BTreeSet<IpAddr>,
    /// How long it may be used.
    pub(super) ttl: Duration,
    /// Whether IPv4 and IPv6 were both answered for. If not, the addresses are of one, and say nothing of the other.
    pub(super) is_whole: bool,
}

impl Resolved {
    fn lacks(&self, address: IpAddr) -> bool {
        let mut found = self.addresses.iter();
        let is_answered = self.is_whole || found.any(|found| found.is_ipv4() == address.is_ipv4());
        is_answered && !self.addresses.contains(&address)
    }
}

/// Of all names.
pub(super) struct Answers {
    keep: Duration,
    asked: BTreeMap<String, Asked>,
    answers: BTreeMap<String, Answer>,
    beyond: usize,
}

/// Of one name.
#[derive(Default)]
struct Asked {
    /// When it is to be asked for; `None` for at once.
    due: Option<Instant>,
    under_way: bool,
    failures: u32,
    missing: BTreeMap<IpAddr, Missing>,
    /// Answers there were.
    answers: usize,
    /// The last answer that had each address; of [`SEEN`] at most.
    seen: BTreeMap<IpAddr, usize>,
    /// Which of them last had an address that others before had lacked, and which the time before that.
    returned: [usize; 2],
    /// Addresses in the last one.
    found: usize,
}

/// An agreed address that answers lack.
struct Missing {
    since: Instant,
    /// The longest TTL of those answers: a resolver that caches counts it down.
    ttl: Duration,
    /// How many answers have lacked it on end.
    answers: usize,
}

impl Answers {
    /// `keep` is how long an address must be missing at least.
    pub(super) fn new(keep: Duration) -> Answers {
        Answers {
            keep,
            asked: BTreeMap::new(),
            answers: BTreeMap::new(),
            beyond: 0,
        }
    }

    /// These names are to be looked up, and no others.
    pub(super) fn follow<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let mut wanted: BTreeSet<&str> = names.collect();
        self.beyond = wanted.len().saturating_sub(MOST_NAMES);
        while wanted.len() > MOST_NAMES {
            wanted.pop_last();
        }
        self.asked.retain(|name, _| wanted.contains(name.as_str()));
        self.answers.retain(|name, _| wanted.contains(name.as_str()));
        for name in wanted {
            if !self.asked.contains_key(name) {
                self.asked.insert(name.to_owned(), Asked::default());
            }
        }
    }

    /// Names to ask for; each that is taken counts as under way until its answer is taken.
    pub(super) fn due(&mut self, now: Instant) -> impl Iterator<Item = String> {
        let due = self.asked.iter_mut();
        let due = due.filter(move |(_, asked)| !asked.under_way && asked.due.is_none_or(|due| due <= now));
        due.map(|(name, asked)| {
            asked.under_way = true;
            name.clone()
        })
    }

    /// When the next name is to be asked for.
    pub(super) fn next(&self) -> Option<Instant> {
        let waiting = self.asked.values().filter(|asked| !asked.under_way);
        waiting.filter_map(|asked| asked.due).min()
    }

    /// Takes up what came of a lookup; `known` is what the name stands for by agreement.
    pub(super) fn take(&mut self, name: &str, answer: Result<Resolved, String>, known: &[IpAddr], now: Instant) {
        // Nobody asks any more.
        let Some(asked) = self.asked.get_mut(name) else { return };
        asked.under_way = false;
        let said = self.answers.entry(name.to_owned()).or_default();
        match answer {
            Ok(resolved) => {
                let resolved = Resolved {
                    ttl: resolved.ttl.clamp(SHORTEST, LONGEST),
                    ..resolved
                };
                asked.due = Some(now + resolved.ttl);
                asked.failures = 0;
                asked.miss(&resolved, known, now);
                let keep = self.keep;
                let enough = asked.enough(known.len());
                let missing = asked.missing.iter();
                let missed = missing.filter(|(_, missing)| {
                    missing.answers >= enough && now.duration_since(missing.since) >= keep.max(3 * missing.ttl)
                });
                said.missed = missed.map(|(address, _)| *address).collect();
                said.found = resolved.addresses;
                said.problem = None;
            }
            Err(problem) => {
                asked.due = Some(now + RETRY);
                asked.failures = asked.failures.saturating_add(1);
                if asked.failures >= FAILURES || said.found.is_empty() {
                    *said = Answer {
                        problem: Some(problem),
                        ..Answer::default()
                    };
                }
            }
        }
    }

    /// What was found of each name that has been looked up.
    pub(super) fn all(&self) -> &BTreeMap<String, Answer> {
        &self.answers
    }

    /// Names that are looked up, those without an answer, and those that there is no room for.
    pub(super) fn counts(&self) -> [usize; 3] {
        let failing = self.answers.values().filter(|answer| answer.problem.is_some());
        [self.asked.len(), failing.count(), self.beyond]
    }
}

impl Asked {
    /// How many answers on end must lack an address that is gone. Where each answer is another part of a large set, so that addresses go
    /// and come back, chance leaves one out again and again.
    fn enough(&self, known: usize) -> usize {
        let many = PARTIAL * known.div_ceil(self.found.max(1));
        let [_, before] = self.returned;
        if before > 0 && self.answers - before <= many {
            many
        } else {
            1
        }
    }

    fn miss(&mut self, resolved: &Resolved, known: &[IpAddr], now: Instant) {
        self.answers += 1;
        self.found = resolved.addresses.len();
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
            };
            let missing = self.missing.entry(*address).or_insert(fresh);
            missing.answers += 1;
            missing.ttl = missing.ttl.max(resolved.ttl);
        }
    }
}

#[cfg(test)]
mod tests;
