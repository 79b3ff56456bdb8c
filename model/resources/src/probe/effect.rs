//! Excludes unhealthy endpoints from a pool.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_maglev::Target;

use super::{Check, CheckTarget};

/// The health settings of one backendRef.
#[derive(Clone, Debug)]
pub struct Exclusion {
    /// The health check.
    pub check: Arc<Check>,
    /// The checks of endpoints that have settings of their own.
    pub by_endpoint: BTreeMap<SocketAddr, Arc<Check>>,
    /// Panic threshold: below this percentage of healthy endpoints, all are used. 0 disables panic mode; with `None` it
    /// starts when no endpoint is up.
    pub panic_percent: Option<u8>,
    /// Whether TCP sessions to an excluded endpoint are closed.
    pub closes: bool,
}

impl Exclusion {
    /// The health-check target for an endpoint.
    pub fn check_target(&self, endpoint: SocketAddr) -> CheckTarget {
        CheckTarget {
            endpoint,
            check: Arc::clone(self.by_endpoint.get(&endpoint).unwrap_or(&self.check)),
        }
    }

    /// Whether the endpoints have agents.
    pub fn has_agent(&self) -> bool {
        self.check.options.agent.is_some()
    }

    /// The endpoints to exclude, among the `targets` with non-zero weight.
    pub fn excluded(&self, targets: &[(Target, u64)], is_down: impl Fn(&CheckTarget) -> bool) -> BTreeSet<SocketAddr> {
        let weighted = targets.iter().filter(|(_, weight)| *weight > 0);
        let endpoints: BTreeSet<SocketAddr> = weighted.filter_map(|(target, _)| address(*target)).collect();
        let down = endpoints
            .iter()
            .copied()
            .filter(|endpoint| is_down(&self.check_target(*endpoint)));
        let down: BTreeSet<SocketAddr> = down.collect();
        let up = endpoints.len().saturating_sub(down.len());
        let panics = match self.panic_percent {
            None => up == 0,
            // Integer form of up / all < percent / 100.
            Some(percent) => up.saturating_mul(100) < endpoints.len().saturating_mul(usize::from(percent)),
        };
        if panics { BTreeSet::new() } else { down }
    }
}

fn address(target: Target) -> Option<SocketAddr> {
    match target.canonical() {
        Target::Endpoint(address) => Some(address),
        Target::Reject(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::Probe;

    fn excluded(percent: Option<u8>, down: &[u8]) -> usize {
        let exclusion = Exclusion {
            check: Arc::new(Check {
                interval_ms: 1,
                timeout_ms: 1,
                unhealthy_threshold: 1,
                healthy_threshold: 1,
                address: None,
                port: None,
                proxy: None,
                options: Default::default(),
                probe: Probe::Tcp(Vec::new()),
            }),
            by_endpoint: BTreeMap::new(),
            panic_percent: percent,
            closes: false,
        };
        let endpoint = |last: u8| SocketAddr::from(([10, 0, 0, last], 80));
        let targets: Vec<_> = (0..4)
            .map(|last| (Target::Endpoint(endpoint(last)), u64::from(last)))
            .collect();
        let is_down = |watched: &CheckTarget| down.iter().any(|last| endpoint(*last) == watched.endpoint);
        exclusion.excluded(&targets, is_down).len()
    }

    #[test]
    fn excludes_down_endpoints_until_panic_threshold() {
        // Endpoint 0 has no weight: three count.
        for (percent, down, left_out) in [
            (None, &[][..], 0),
            (None, &[1, 2], 2),
            (None, &[0, 1, 2], 2),
            (None, &[1, 2, 3], 0),
            (Some(0), &[1, 2, 3], 3),
            (Some(1), &[1, 2, 3], 0),
            (Some(33), &[1, 2], 2),
            (Some(34), &[1, 2], 0),
            (Some(100), &[1], 0),
        ] {
            assert_eq!(excluded(percent, down), left_out, "{percent:?} {down:?}");
        }
    }
}
