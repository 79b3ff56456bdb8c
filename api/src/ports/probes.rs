//! The API's interface to the nodes' health check results.

use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_plan::health::{CheckTarget, Met};

/// Queries the nodes' health check results. Implementations time out each node after a few seconds.
pub trait Probes: Send + Sync + 'static {
    /// Every live node's last probe and passive check results for an endpoint.
    fn met(&self, watched: CheckTarget, age: ProbeAge) -> BoxFuture<'_, FoundProbes>;
}

/// How recent a probe the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeAge {
    /// The request does not change when the nodes probe.
    Any,
    /// A node whose last probe is old probes again at once, so a later request finds a new result.
    Fresh,
}

/// The nodes' health check results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundProbes {
    /// The result of each node that responded.
    pub met: Vec<(NodeId, Met)>,
    /// Nodes that did not respond.
    pub silent: Vec<NodeId>,
}
