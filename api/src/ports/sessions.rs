//! The API's interface to active sessions. They are not replicated, so nodes are queried on demand.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use guideway_plan::session::{
    GroupPage, GroupQuery, Sampling, SessionDetail, SessionEvents, SessionFilter, SessionId, SessionPage, SessionQuery,
    WatchCursors,
};
use guideway_plan::{NodeId, Plan};
use guideway_state::Command;
use guideway_state::impact::EffectCounts;

/// Queries the nodes' sessions. Implementations time out each node after a few seconds.
pub trait Sessions: Send + Sync + 'static {
    /// The matching sessions of all nodes, in the query's order.
    fn sessions(&self, query: SessionQuery) -> BoxFuture<'_, FoundSessions>;

    /// The first groups of the matching sessions, from each live node.
    fn session_groups(&self, query: GroupQuery) -> BoxFuture<'_, FoundGroups>;

    /// Sessions opened and closed after these cursors, on the nodes that the filter selects. Does not wait for new
    /// events.
    fn session_events(&self, filter: SessionFilter, after: WatchCursors) -> BoxFuture<'_, FoundEvents>;

    /// One session; `None` if it has ended.
    fn session(&self, id: SessionId, sampling: Sampling) -> BoxFuture<'_, Result<Option<SessionDetail>, NodeSilent>>;

    /// Closes sessions with the reason `killed`. When it is done, they are no longer listed.
    fn close_sessions(&self, ids: Vec<SessionId>) -> BoxFuture<'_, ClosedSessions>;

    /// Estimates a change's effect on each node's active sessions.
    fn impact(&self, change: Arc<TriedChange>) -> BoxFuture<'_, SessionImpact>;

    /// This node's current plan. Dry runs reuse its tables.
    fn plan(&self) -> Option<Arc<Plan>>;
}

/// The nodes' responses to a session query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundSessions {
    /// The merged page.
    pub page: SessionPage,
    /// Nodes that did not respond, whose sessions are missing.
    pub silent: Vec<NodeId>,
}

/// The nodes' responses to a query for groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundGroups {
    /// One for each node that responded.
    pub pages: Vec<GroupPage>,
    /// Nodes that did not respond, whose sessions are missing.
    pub silent: Vec<NodeId>,
}

/// The nodes' session open and close events.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundEvents {
    /// The events of each node that has a cursor.
    pub told: Vec<(NodeId, SessionEvents)>,
    /// Live nodes without a cursor, whose sessions still need to be listed.
    pub unknown: Vec<NodeId>,
    /// Nodes that did not answer in time.
    pub silent: Vec<NodeId>,
    /// Nodes that have a cursor but are no longer live. The state of their sessions is unknown.
    pub gone: Vec<NodeId>,
}

/// A session's node did not respond in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("node {node} did not respond in time")]
pub struct NodeSilent {
    /// The unresponsive node.
    pub node: NodeId,
}

/// The result of closing sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClosedSessions {
    /// How many were closed; the others had ended before.
    pub closed: usize,
    /// Nodes that did not respond, whose sessions may still be open.
    pub silent: Vec<NodeId>,
}

/// A dry run's change, for nodes to evaluate against their sessions.
#[derive(Debug)]
pub struct TriedChange {
    /// The commands in order. Each node applies them to a copy of its own state.
    pub commands: Vec<Command>,
    /// The current plan.
    pub before: Arc<Plan>,
    /// The plan after the change.
    pub after: Arc<Plan>,
}

/// A change's estimated effect on the cluster's active sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionImpact {
    /// Counts per node, ordered by node ID.
    pub nodes: Vec<(NodeId, EffectCounts)>,
    /// Nodes that did not answer: their sessions are not counted.
    pub silent: Vec<NodeId>,
}
