//! Endpoints that this node's own checks find unhealthy.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::health::{Check, CheckTarget};
use guideway_plan::plan::Entry;

/// Unhealthy endpoints with their failing checks. Read once per new session.
#[derive(Debug, Default)]
pub(crate) struct UnhealthySet {
    checks: BTreeMap<SocketAddr, Vec<Arc<Check>>>,
}

impl UnhealthySet {
    pub(crate) fn is_empty(&self) -> bool {
        self.checks.is_empty()
    }

    /// Whether a pool entry fails the check that its pool uses.
    pub(crate) fn has(&self, entry: &Entry) -> bool {
        let Entry::Endpoint { address, upstream, .. } = entry else {
            return false;
        };
        let failing = self.checks.get(address);
        failing
            .zip(upstream.check.as_ref())
            .is_some_and(|(failing, check)| failing.contains(check))
    }
}

impl FromIterator<CheckTarget> for UnhealthySet {
    fn from_iter<T: IntoIterator<Item = CheckTarget>>(unreached: T) -> UnhealthySet {
        let mut avoided = UnhealthySet::default();
        for watched in unreached {
            let checks = avoided.checks.entry(watched.endpoint).or_default();
            checks.push(watched.check);
        }
        avoided
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::health::Probe;
    use guideway_plan::plan::{EndpointPhase, Upstream};

    use super::*;

    #[test]
    fn unhealthy_status_is_per_check() {
        let check = |interval_ms| {
            Arc::new(Check {
                interval_ms,
                timeout_ms: 1,
                unhealthy_threshold: 1,
                healthy_threshold: 1,
                address: None,
                port: None,
                proxy: None,
                options: Default::default(),
                probe: Probe::Tcp(Vec::new()),
            })
        };
        let (failing, passing) = (check(1), check(2));
        let entry = |last: u8, check: Option<&Arc<Check>>| Entry::Endpoint {
            address: ([10, 0, 0, last], 80).into(),
            origin: String::new(),
            upstream: Arc::new(Upstream {
                check: check.cloned(),
                ..Upstream::default()
            }),
            standing: EndpointPhase::Ready,
        };
        let watched = CheckTarget {
            endpoint: ([10, 0, 0, 1], 80).into(),
            check: Arc::clone(&failing),
        };
        let avoided = UnhealthySet::from_iter([watched]);
        assert!(avoided.has(&entry(1, Some(&failing))));
        assert!(!avoided.has(&entry(1, Some(&passing))));
        assert!(!avoided.has(&entry(1, None)));
        assert!(!avoided.has(&entry(2, Some(&failing))));
        assert!(!avoided.has(&Entry::Reject { origin: String::new() }));
    }
}
