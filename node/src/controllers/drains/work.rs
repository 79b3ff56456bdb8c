//! What the Drains in the state ask of one node. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_model::meta::Uid;
use guideway_model::resource::{AtDeadline, Drain, Drained};
use guideway_model::session::LocalSessionId;
use guideway_model::{NodeId, State};

use super::closing::Pace;

/// One Drain whose deadline has passed, and that closes sessions of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Work {
    /// The Drain.
    pub(super) uid: Uid,
    pub(super) name: String,
    pub(super) which: Which,
    pub(super) pace: Pace,
}

/// Which sessions are closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Which {
    /// All proxied connections of this node. Not its flows: the next datagram would open each anew, and elsewhere if it was pinned. They are
    /// there until they end, or others take them over when the node stops.
    Connections,
    /// Those to these endpoints.
    To(BTreeSet<SocketAddr>),
}

impl Which {
    /// Whether this session to this endpoint is meant.
    pub(super) fn means(&self, id: LocalSessionId, endpoint: Option<SocketAddr>) -> bool {
        match self {
            Which::Connections => id.is_proxied_connection(),
            Which::To(endpoints) => endpoint.is_some_and(|endpoint| endpoints.contains(&endpoint)),
        }
    }
}

/// The work of `node`. What a Drain of a node closes it closes alone; the pace of others is shared by the nodes that have
/// sessions left.
///
/// Deadlines pass by the state's time, so for all nodes at once: the leader moves it when one is due, and a node's own clock may
/// be wrong.
pub(super) fn works(state: &State, node: NodeId) -> Vec<Work> {
    let name = state.node(node).map(|record| record.facts.name.as_str());
    let works = state.drains().filter_map(|drain| {
        let passed = drain.deadline().is_some_and(|deadline| deadline <= state.time());
        if !passed || drain.spec.at_deadline != AtDeadline::Close {
            return None;
        }
        let (which, sharing) = match drain.spec.target.drained()? {
            Drained::Node(drained) if Some(drained) == name => (Which::Connections, 1),
            Drained::Node(_) => return None,
            Drained::Endpoint(_) | Drained::Backend { .. } => {
                let which = Which::To(state.endpoints_of_drain(&drain.metadata.name));
                (which, sharing(state, drain))
            }
        };
        let pace = &drain.spec.pace;
        Some(Work {
            uid: drain.metadata.uid.clone(),
            name: drain.metadata.name.clone(),
            which,
            pace: Pace::shared(pace.sessions_per_second, pace.jitter_percent, sharing),
        })
    });
    works.collect()
}

/// Live nodes but for those that have no session left, as far as has been counted.
fn sharing(state: &State, drain: &Drain) -> usize {
    let is_empty = |name: &str| {
        let mut counted = drain.status.remaining.iter();
        counted.any(|left| left.node == name && left.sessions == 0)
    };
    let live = state.nodes().filter(|(_, record)| record.live);
    live.filter(|(_, record)| !is_empty(&record.facts.name)).count()
}

/// Whether a Drain empties this node.
pub(super) fn is_drained(state: &State, node: NodeId) -> bool {
    state.draining_nodes().any(|(drained, _)| drained == node)
}

#[cfg(test)]
mod tests {
    use guideway_model::meta::UnixMillis;
    use guideway_model::{Command, Kind};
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
    fn sessions_are_closed_when_the_deadline_has_passed_by_the_time_of_the_state() {
        let mut state = state(json!({"node": {"name": "a"}}));
        // Counted from the end of the second in which it was created. The clock of this machine says that it is long over.
        for (time, due) in [(1_000_000, 0), (1_010_998, 0), (1_010_999, 1)] {
            let before = UnixMillis(time);
            apply(&mut state, before, Command::Expire { before });
            assert_eq!(works(&state, NodeId(1)).len(), due, "{time}");
        }
        assert_eq!(works(&state, NodeId(2)), []);
    }

    #[test]
    fn nodes_that_have_sessions_left_share_the_pace() {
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
                name: "d".to_owned(),
                uid: fixture::uid(Kind::Drain, "d"),
                remaining: nodes.into_iter().zip(left).collect(),
            };
            apply(&mut state, late, report);
            check(&state, sharing);
        }
    }
}
