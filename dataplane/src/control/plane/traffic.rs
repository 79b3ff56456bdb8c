//! Traffic statistics and closed sessions of the running data plane.

use std::sync::Arc;

use guideway_model::traffic::{ClosedQuery, ClosedSession, Stats, StatsQuery};

use super::DataPlane;
use crate::telemetry::metrics::counters::Counters;
use crate::telemetry::traffic::external::{ExternalBatch, ExternalEvent, ExternalSession};
use crate::telemetry::traffic::now;

impl DataPlane {
    /// The statistics of each key of the query, as of the workers' last flush; `None` where this node has had no traffic.
    pub fn traffic_stats(&self, query: &StatsQuery) -> Vec<Option<Stats>> {
        self.shared.traffic.stats(query, now())
    }

    /// The recently closed sessions that a query selects, newest first.
    pub fn closed_sessions(&self, query: &ClosedQuery) -> Vec<ClosedSession> {
        let (node, _) = self.shared.config.identity;
        self.shared.traffic.closed_sessions(node, query)
    }

    /// Counts sessions that live outside the workers in the traffic statistics, the closed sessions, the listener and endpoint
    /// metrics and the access log. Any thread may call it, and it never waits for a worker or for I/O.
    ///
    /// Each call resolves the metric handles of its listeners and endpoints, so report in batches, a few times a second.
    pub fn report_external(&self, events: &[(ExternalSession, ExternalEvent)]) {
        let shared = &self.shared;
        // These sessions take no file descriptors, so they do not count toward the workers' fair share.
        let counters = Counters::new(&shared.symptoms, &Arc::default(), &shared.traffic);
        let log = shared
            .log
            .as_ref()
            .map(|log| log.batch(shared.metrics.lines_dropped.clone()));
        let mut batch = ExternalBatch::new(counters, log, shared.config.access_log.open_lines);
        for (session, event) in events {
            batch.count(session, *event);
        }
        batch.finish();
    }
}
