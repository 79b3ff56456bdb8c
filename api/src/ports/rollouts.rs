//! The nodes' view of a change that is rolled out. These types are also the peer wire format.

use std::time::Duration;

use guideway_plan::diagnosis::Finding;
use guideway_resources::ObjectKey;
use serde::{Deserialize, Serialize};

/// Asks a node whether it serves a change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RolloutQuery {
    /// The change's log index.
    pub index: u64,
    /// The routes to observe for [`RolloutQuery::WINDOW`], each with whether to probe its endpoints.
    pub routes: Vec<(ObjectKey, bool)>,
}

impl RolloutQuery {
    /// How long a node observes. It is shorter than the timeout of peer requests.
    pub const WINDOW: Duration = Duration::from_secs(3);
}

/// One node's observation of one route.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RouteObservation {
    /// `Ok` if an endpoint passed a probe or none needs one, and an error if all failed; `None` while probes are outstanding.
    pub probe: Option<Result<(), String>>,
    /// The failures in the window.
    pub failures: Vec<Finding>,
    /// Their denominators, indexed by [`Basis`](guideway_plan::diagnosis::Basis).
    pub totals: Vec<u64>,
}

/// The responses to a [`RolloutQuery`].
#[derive(Clone, Debug, Default)]
pub struct FoundRollout {
    /// For each node that serves the change and has reported its results, one element per route.
    pub nodes: Vec<Vec<RouteObservation>>,
    /// The other live nodes.
    pub behind: Vec<guideway_plan::NodeId>,
}
