//! A node's report of traffic statistics and closed sessions.

use guideway_plan::NodeId;
use guideway_plan::traffic::{ClosedSession, Stats};

/// The responses to a [`StatsQuery`](guideway_plan::traffic::StatsQuery).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundStats {
    /// For each node that responded, one element per key.
    pub nodes: Vec<(NodeId, Vec<Option<Stats>>)>,
    /// Live nodes that did not respond.
    pub silent: Vec<NodeId>,
}

/// The merged responses to a [`ClosedQuery`](guideway_plan::traffic::ClosedQuery).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundClosed {
    /// Newest first.
    pub sessions: Vec<ClosedSession>,
    /// Live nodes that did not respond.
    pub silent: Vec<NodeId>,
}
