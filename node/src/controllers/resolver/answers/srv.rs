//! Turns the result of an SRV lookup into an answer for each group of records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_resources::srv::{self, SrvGroup};
use guideway_state::naming::Answer;

use super::{Answers, FAILURES, MAX_TTL, MIN_TTL, RETRY, Resolved};

/// The result of a successful SRV lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::controllers::resolver) struct ResolvedSrv {
    /// The addresses of each group; never empty.
    pub(in crate::controllers::resolver) groups: BTreeMap<SrvGroup, BTreeSet<IpAddr>>,
    /// The shortest remaining TTL of the records and their targets.
    pub(in crate::controllers::resolver) ttl: Duration,
    /// Whether both address families of every target were answered.
    pub(in crate::controllers::resolver) is_complete: bool,
}

impl ResolvedSrv {
    /// The ports and addresses of all groups.
    fn endpoints(&self) -> BTreeSet<(u16, IpAddr)> {
        let groups = self.groups.iter();
        groups
            .flat_map(|(group, addresses)| addresses.iter().map(|ip| (group.port, *ip)))
            .collect()
    }
}

impl Answers {
    /// Records an SRV lookup's result; `known` holds the cluster's agreed addresses of each group.
    pub(in crate::controllers::resolver) fn take_srv(
        &mut self,
        key: &str,
        result: Result<ResolvedSrv, String>,
        known: &BTreeMap<SrvGroup, &[IpAddr]>,
        now: Instant,
    ) {
        let Some(tracked) = self.tracked.get_mut(key) else {
            return;
        };
        tracked.started = None;
        let mut answers = BTreeMap::from([(key.to_owned(), Answer::default())]);
        match result {
            Ok(found) => {
                let (ttl, endpoints) = (found.ttl.clamp(MIN_TTL, MAX_TTL), found.endpoints());
                (tracked.due, tracked.failures) = (Some(now + ttl), 0);
                tracked.found = endpoints.iter().map(|(_, address)| *address).collect();
                let groups: BTreeSet<SrvGroup> = known.keys().chain(found.groups.keys()).copied().collect();
                tracked.groups.retain(|group, _| groups.contains(group));
                for group in groups {
                    let addresses = found.groups.get(&group).cloned().unwrap_or_default();
                    let resolved = Resolved {
                        // Some servers never answer AAAA queries; a group that is absent must still leave.
                        is_complete: found.is_complete || addresses.is_empty(),
                        addresses,
                        ttl,
                    };
                    let known = known.get(&group).copied().unwrap_or_default();
                    let state = tracked.groups.entry(group).or_default();
                    let mut missed = state.missed(&resolved, known, self.keep, now);
                    // An endpoint whose priority or weight has changed leaves its old group at once.
                    let has_moved =
                        |ip: &&IpAddr| !resolved.addresses.contains(*ip) && endpoints.contains(&(group.port, **ip));
                    missed.extend(known.iter().filter(has_moved));
                    let answer = Answer {
                        found: resolved.addresses,
                        missed,
                        problem: None,
                    };
                    answers.insert(group.key(key), answer);
                }
            }
            Err(problem) => {
                tracked.due = Some(now + RETRY);
                tracked.failures = tracked.failures.saturating_add(1);
                if tracked.failures < FAILURES && !tracked.found.is_empty() {
                    return;
                }
                // With an error for each group, this node does not block the other nodes' removals.
                let failed = super::failed(problem);
                let keys = known.keys().map(|group| group.key(key)).chain([key.to_owned()]);
                answers.extend(keys.map(|key| (key, failed.clone())));
            }
        }
        let before = self.answers.range(srv::groups_of(key)).map(|(key, _)| key.clone());
        for key in before.collect::<Vec<String>>() {
            self.answers.remove(&key);
        }
        self.answers.extend(answers);
    }
}
