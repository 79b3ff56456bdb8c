//! Traffic statistics and closed sessions of the running data plane.

use guideway_plan::traffic::{ClosedQuery, ClosedSession, Stats, StatsQuery};

use super::DataPlane;

impl DataPlane {
    /// The statistics of each key of the query, as of the workers' last flush; `None` where this node has had no
    /// traffic.
    pub fn traffic_stats(&self, query: &StatsQuery) -> Vec<Option<Stats>> {
        self.shared.accounting.traffic_stats(query)
    }

    /// The recently closed sessions that a query selects, newest first.
    pub fn closed_sessions(&self, query: &ClosedQuery) -> Vec<ClosedSession> {
        let (node, _) = self.shared.config.identity;
        self.shared.accounting.closed_sessions(node, query)
    }
}
