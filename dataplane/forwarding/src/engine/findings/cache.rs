//! Reuses the findings of many routes, so that diagnosing them takes a small part of a node's time. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use guideway_plan::diagnosis::{Finding, Subject};

use crate::lifetime::SECOND;

/// The findings of up to so many routes are always new.
const FEW_ROUTES: usize = 256;
/// The findings of more routes are reused for this many times as long as they took to compute.
const REUSE_FACTOR: i64 = 300;
const LONGEST_REUSE: i64 = 5 * SECOND;

type Findings = BTreeMap<Subject, Vec<Finding>>;

#[derive(Default)]
pub(in crate::engine) struct FindingsCache(Option<Entry>);

struct Entry {
    findings: Findings,
    expires: i64,
}

impl FindingsCache {
    /// `has_pending_change` says that the engine's inputs have changed, and that it has not followed them yet.
    pub(super) fn get(&self, now: i64, has_pending_change: bool) -> Option<&Findings> {
        let entry = self.0.as_ref()?;
        if has_pending_change || now >= entry.expires {
            return None;
        }
        Some(&entry.findings)
    }

    /// Takes the findings of so many routes, and the time during which they were computed.
    pub(super) fn store(&mut self, findings: &Findings, routes: usize, computed: Range<i64>) {
        let reuse = (REUSE_FACTOR * (computed.end - computed.start)).min(LONGEST_REUSE);
        self.0 = (routes > FEW_ROUTES).then(|| Entry {
            findings: findings.clone(),
            expires: computed.start + reuse,
        });
    }

    /// The plan, the host or a route's mode has changed.
    pub(in crate::engine) fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::diagnosis::Cause;
    use guideway_plan::plan::ListenerName;

    use super::*;
    use crate::engine::findings::finding;

    const START: i64 = 100 * SECOND;
    const MILLISECOND: i64 = SECOND / 1000;

    fn findings(cause: Cause) -> Findings {
        let subject = Subject {
            listener: ListenerName {
                namespace: "default".into(),
                gateway: "edge".into(),
                listener: "main".into(),
            },
            route: "default/main".into(),
        };
        [(subject, vec![finding(cause, None, None)])].into()
    }

    fn cache(routes: usize, took: i64) -> FindingsCache {
        let mut cache = FindingsCache::default();
        cache.store(&findings(Cause::Flooded), routes, START..START + took);
        cache
    }

    #[test]
    fn only_the_findings_of_more_than_256_routes_are_reused() {
        let now = START + SECOND;
        assert_eq!(cache(256, 10 * MILLISECOND).get(now, false), None);
        assert_eq!(
            cache(257, 10 * MILLISECOND).get(now, false),
            Some(&findings(Cause::Flooded))
        );
    }

    #[test]
    fn reuse_grows_with_the_cost_up_to_five_seconds() {
        for (took, reuse) in [
            (MILLISECOND, 300 * MILLISECOND),
            (10 * MILLISECOND, 3 * SECOND),
            (SECOND, 5 * SECOND),
        ] {
            let cache = cache(3000, took);
            assert!(cache.get(START + reuse - 1, false).is_some(), "{took} ns");
            assert_eq!(cache.get(START + reuse, false), None, "{took} ns");
        }
    }

    #[test]
    fn change_ends_the_reuse() {
        let (mut cache, now) = (cache(3000, SECOND), START + 2 * SECOND);
        assert_eq!(cache.get(now, true), None);
        cache.clear();
        assert_eq!(cache.get(now, false), None);
    }

    #[test]
    fn new_findings_displace_the_earlier_ones_even_if_they_are_not_kept() {
        let (mut cache, computed) = (cache(3000, SECOND), START + SECOND..START + 2 * SECOND);
        let new = findings(Cause::ProbePending);
        cache.store(&new, 3000, computed.clone());
        assert_eq!(cache.get(computed.end, false), Some(&new));
        cache.store(&new, 1, computed.clone());
        assert_eq!(cache.get(computed.end, false), None);
    }
}
