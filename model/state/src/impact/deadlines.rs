//! Predicts which sessions are closed at a Drain's deadline.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_plan::node::NodeId;
use guideway_plan::session::SessionRow;
use guideway_resources::resource::{AtDeadline, Drained};

use crate::state::State;

/// The nodes and endpoints for which a change adds a session-closing deadline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deadlines {
    nodes: BTreeSet<NodeId>,
    /// Each with the only namespace whose sessions are closed, if there is one.
    endpoints: BTreeSet<(SocketAddr, Option<String>)>,
}

impl Deadlines {
    /// The deadlines that `after` has and `before` lacks.
    pub fn new(before: &State, after: &State) -> Deadlines {
        let (before, after) = (Deadlines::of(before), Deadlines::of(after));
        Deadlines {
            nodes: after.nodes.difference(&before.nodes).copied().collect(),
            endpoints: after.endpoints.difference(&before.endpoints).cloned().collect(),
        }
    }

    fn of(state: &State) -> Deadlines {
        let mut deadlines = Deadlines::default();
        let closing = state
            .drains()
            .filter(|drain| drain.spec.at_deadline == AtDeadline::Close && drain.deadline().is_some());
        for drain in closing {
            match drain.spec.target.drained() {
                Some(Drained::Node(name)) => deadlines.nodes.extend(state.node_named(name)),
                Some(Drained::Endpoint(_) | Drained::Backend { .. } | Drained::Server { .. }) | None => {
                    let namespace = drain.spec.target.namespace().map(str::to_owned);
                    let endpoints = state.endpoints_of_drain(&drain.metadata.name).into_iter();
                    (deadlines.endpoints).extend(endpoints.map(|address| (address, namespace.clone())));
                }
            }
        }
        deadlines
    }

    /// Whether no session is closed.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.endpoints.is_empty()
    }

    /// Whether a session of `node` is closed. A node drain closes only proxied connections.
    pub(super) fn close(&self, node: NodeId, row: &SessionRow) -> bool {
        (row.ends_with_node() && self.nodes.contains(&node))
            || row.endpoint.is_some_and(|endpoint| {
                let scopes = [None, Some(row.route_namespace().to_owned())];
                scopes
                    .into_iter()
                    .any(|scope| self.endpoints.contains(&(endpoint, scope)))
            })
    }
}
