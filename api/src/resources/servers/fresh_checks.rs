//! Waits until a server that returns from a drain passes its health checks again.
//!
//! The cluster needs several failures to find a server down. So one that was stopped a moment ago still counts as up, and a rolling deploy
//! that trusted this would drain the next server while the first is still starting.

use std::collections::BTreeSet;
use std::time::Duration;

use guideway_plan::health::{CheckTarget, LastProbe};
use guideway_resources::probe::Probe;
use guideway_state::State;
use tokio::time::Instant;

use crate::context::Server;
use crate::ports::ProbeAge;
use crate::request::target::Target;

/// The active checks of a server that no probe has passed since a time.
pub(super) struct FreshChecks {
    since: Instant,
    pending: BTreeSet<CheckTarget>,
}

impl FreshChecks {
    /// Leaves out the routes that elect an endpoint, because a healthy replica fails their checks.
    pub(super) fn new(state: &State, target: &Target, since: Instant) -> FreshChecks {
        let mut pending = BTreeSet::new();
        for endpoint in state.endpoints_of_server(target.namespace.as_deref(), target.name()) {
            for route in state.routes_of_server_endpoint(&endpoint) {
                if endpoint.weight == 0 || state.elects_endpoint(route) {
                    continue;
                }
                let checks = state.check_targets_of(route);
                let own = checks.iter().filter(|check| check.endpoint == endpoint.address);
                pending.extend(own.filter(|check| check.check.probe != Probe::Sessions).cloned());
            }
        }
        FreshChecks { since, pending }
    }

    /// Asks the nodes for their last probes, and describes the first check that has not passed yet.
    pub(super) async fn obstacle(&mut self, server: &Server) -> Option<String> {
        while let Some(check) = self.pending.first() {
            let elapsed = self.since.elapsed();
            let is_fresh = |probe: &LastProbe| Duration::from_millis(probe.age_ms) < elapsed;
            let found = server.cluster.met(check.clone(), ProbeAge::Fresh).await;
            let mut probes = found.met.iter().filter_map(|(_, met)| met.probe.as_ref());
            if !probes.any(|probe| probe.passed && is_fresh(probe)) {
                return Some(format!(
                    "endpoint {} has not passed its health check again",
                    check.endpoint
                ));
            }
            self.pending.pop_first();
        }
        None
    }
}
