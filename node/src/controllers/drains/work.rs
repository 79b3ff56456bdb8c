//! Derives one node's work from the Drains in the state. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::session::SessionRow;
use guideway_resources::meta::Uid;
use guideway_resources::resource::{AtDeadline, Drain, Drained, GatewayDuration};
use guideway_state::State;

use super::closing::Pace;

/// One Drain that closes sessions of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Work {
    /// The Drain.
    pub(super) uid: Uid,
    pub(super) name: String,
    pub(super) selector: Selector,
    pub(super) pace: Pace,
    /// The Drain's `closeIdleAfter`.
    pub(super) min_idle: Option<Duration>,
    /// Whether its deadline has passed, and every session is closed.
    pub(super) closes_all: bool,
}

/// Which sessions are closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Selector {
    /// All proxied connections of this node. UDP flows stay until they end or the node stops: the next datagram would
    /// reopen a closed flow, on another endpoint if it was pinned.
    Connections,
    /// Sessions to these endpoints.
    To(BTreeSet<SocketAddr>),
    /// Sessions of one namespace's routes to these endpoints.
    Within(String, BTreeSet<SocketAddr>),
}

impl Selector {
    /// Whether a session is selected.
    pub(super) fn matches(&self, row: &SessionRow) -> bool {
        match self {
            Selector::Connections => row.ends_with_node(),
            Selector::To(endpoints) => row.endpoint.is_some_and(|endpoint| endpoints.contains(&endpoint)),
            Selector::Within(namespace, endpoints) => {
                row.route_namespace() == namespace && row.endpoint.is_some_and(|endpoint| endpoints.contains(&endpoint))
            }
        }
    }
}

/// The Drains that `node` must act on. A node drain gets the whole rate; other drains split it among the nodes that
/// still have sessions.
///
/// Deadlines use the state's time, which the leader advances, so they expire on all nodes together regardless of local
/// clocks.
pub(super) fn works(state: &State, node: NodeId) -> Vec<Work> {
    let name = state.node(node).map(|record| record.facts.name.as_str());
    let works = state.drains().filter_map(|drain| {
        let passed = drain.deadline().is_some_and(|deadline| deadline <= state.time());
        let closes_all = passed && drain.spec.at_deadline == AtDeadline::Close;
        // A Drain that stays after its work needs no more scans, unless the leader counts another session.
        let min_idle = drain
            .spec
            .close_idle_after
            .as_ref()
            .filter(|_| drain.remaining() != Some(0));
        if !closes_all && min_idle.is_none() {
            return None;
        }
        let (selector, sharing) = match drain.spec.target.drained()? {
            Drained::Node(drained) if Some(drained) == name => (Selector::Connections, 1),
            Drained::Node(_) => return None,
            Drained::Endpoint(_) | Drained::Backend { .. } | Drained::Server { .. } => {
                let endpoints = state.endpoints_of_drain(&drain.metadata.name);
                let selector = match drain.spec.target.namespace() {
                    Some(namespace) => Selector::Within(namespace.to_owned(), endpoints),
                    None => Selector::To(endpoints),
                };
                (selector, sharing(state, drain))
            }
        };
        let pace = &drain.spec.pace;
        Some(Work {
            uid: drain.metadata.uid.clone(),
            name: drain.metadata.name.clone(),
            selector,
            min_idle: min_idle.map(GatewayDuration::length),
            closes_all,
            pace: Pace::shared(pace.sessions_per_second, pace.jitter_percent, sharing),
        })
    });
    works.collect()
}

/// The number of live nodes, less those that have reported no remaining session.
fn sharing(state: &State, drain: &Drain) -> usize {
    let is_empty = |name: &str| {
        let mut counted = drain.status.remaining.iter();
        counted.any(|left| left.node == name && left.sessions == 0)
    };
    let live = state.serving_nodes().filter(|(_, record)| record.live);
    live.filter(|(_, record)| !is_empty(&record.facts.name)).count()
}

/// Whether this node is draining.
pub(super) fn is_drained(state: &State, node: NodeId) -> bool {
    state.draining_nodes().any(|(drained, _)| drained == node)
}

#[cfg(test)]
mod tests {
    use guideway_resources::Kind;
    use guideway_resources::meta::UnixMillis;
    use guideway_state::Command;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{self, apply};

    /// Node `a`, and a Drain `d` that was created in second 1000 and closes sessions ten seconds later.
    fn state(target: Value) -> State {
        let mut state = fixture::founded_by(fixture::facts("a"));
        let spec = json!({"target": target, "deadline": "10s", "atDeadline": "Close", "force": true});
        fixture::create(&mut state, Kind::Drain, "d", &spec);
        state
    }

    #[test]
    fn deadline_follows_state_time() {
        let mut state = state(json!({"node": {"name": "a"}}));
        // The deadline counts from the end of the creation second. By the wall clock it passed long ago.
        for (time, due) in [(1_000_000, 0), (1_010_998, 0), (1_010_999, 1)] {
            let before = UnixMillis(time);
            apply(&mut state, before, Command::Expire { before });
            assert_eq!(works(&state, NodeId(1)).len(), due, "{time}");
        }
        assert_eq!(works(&state, NodeId(2)), []);
    }

    #[test]
    fn nodes_with_sessions_share_the_rate() {
        let mut state = state(json!({"endpoint": {"ip": "10.0.0.1", "port": 80}}));
        let late = UnixMillis(1_020_000);
        fixture::bring_up(&mut state, late, &["a", "b", "c"]);
        let check = |state: &State, sharing| {
            let expected = Pace::shared(50, 20, sharing);
            assert_eq!(works(state, NodeId(1))[0].pace, expected, "{sharing} share it");
        };
        check(&state, 3);
        for (left, sharing) in [([9, 0, 9], 2), ([9, 0, 0], 1)] {
            let nodes = [1, 2, 3].map(NodeId);
            let report = Command::ReportDrain {
                details: Default::default(),
                name: "d".to_owned(),
                uid: fixture::uid(Kind::Drain, "d"),
                remaining: nodes.into_iter().zip(left).collect(),
            };
            apply(&mut state, late, report);
            check(&state, sharing);
        }
    }
}
