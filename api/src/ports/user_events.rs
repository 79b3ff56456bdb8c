//! The API's interface to the user Events that nodes keep.

use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_state::user_event::{About, Act, UserEvent};

/// Records and queries user-action Events. Implementations time out each node after a few seconds.
pub trait UserEvents: Send + Sync + 'static {
    /// Records an action that a user just performed through this node.
    fn note(&self, about: About, act: Act, by: &str);

    /// The user-action Events of every live node.
    fn user_events(&self) -> BoxFuture<'_, FoundUserEvents>;
}

/// The nodes' user-action Events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundUserEvents {
    /// The Events of all nodes, oldest first within each node.
    pub user_events: Vec<UserEvent>,
    /// Nodes that did not respond, whose Events are missing.
    pub silent: Vec<NodeId>,
}
