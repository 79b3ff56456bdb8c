//! Traffic statistics and closed sessions of the running data plane.

use guideway_model::traffic::{ClosedQuery, ClosedSession, Stats, StatsQuery};

use super::DataPlane;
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
}
