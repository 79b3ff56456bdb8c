//! Computes Drain progress reports from the state and the nodes' session counts. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_plan::NodeId;
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::{Drain, DrainDetails, Drained};
use guideway_state::{Command, State};

use crate::rpc::NamespaceCount;

/// One node's session counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counted {
    /// All of its sessions.
    pub(super) all: u64,
    /// Sessions per requested endpoint.
    pub(super) at: BTreeMap<SocketAddr, u64>,
    /// The idle ones among both.
    pub(super) idle: u64,
    pub(super) idle_at: BTreeMap<SocketAddr, u64>,
    /// The counts for [`shared_endpoints`].
    pub(super) within: BTreeMap<(String, SocketAddr), NamespaceCount>,
}

impl Counted {
    /// The sessions to an endpoint that a Drain waits for; `None` if they were not requested.
    fn of(&self, drain: &Drain, endpoint: SocketAddr) -> Option<NamespaceCount> {
        let namespace = drain.spec.target.namespace();
        if let Some(count) = namespace.and_then(|namespace| self.within.get(&(namespace.to_owned(), endpoint))) {
            return Some(*count);
        }
        Some(NamespaceCount {
            sessions: *self.at.get(&endpoint)?,
            idle: self.idle_at.get(&endpoint).copied().unwrap_or(0),
        })
    }
}

/// The sessions of a pool are idle and busy by turns. That alone is reported at most once in this many seconds, since each report is a
/// write to the Raft log.
const IDLE_REPORT_SECONDS: i64 = 3;

/// The endpoints whose sessions must be counted; `None` if there is no Drain.
pub(super) fn endpoints_to_count(state: &State) -> Option<Vec<SocketAddr>> {
    let mut any = false;
    let mut endpoints = BTreeSet::new();
    for drain in state.drains() {
        any = true;
        endpoints.extend(state.endpoints_of_drain(&drain.metadata.name));
    }
    any.then(|| endpoints.into_iter().collect())
}

/// The endpoints that are drained for one namespace, and that others use too.
pub(super) fn shared_endpoints(state: &State) -> Vec<(String, SocketAddr)> {
    let mut shared = BTreeSet::new();
    for drain in state.drains() {
        let Some(namespace) = drain.spec.target.namespace() else {
            continue;
        };
        let endpoints = state.endpoints_of_drain(&drain.metadata.name).into_iter();
        let endpoints = endpoints.filter(|endpoint| state.is_shared_endpoint(namespace, *endpoint));
        shared.extend(endpoints.map(|endpoint| (namespace.to_owned(), endpoint)));
    }
    shared.into_iter().collect()
}

/// Whether a node that was live when the counts were requested is not live now. Such counts are void: its peers may have left its
/// forwarded sessions for it to count, and a report has no count of a lost node.
pub(super) fn has_lost_node(requested: &State, now: &State) -> bool {
    let mut live = requested.nodes().filter(|(_, record)| record.live);
    live.any(|(node, _)| !now.node(node).is_some_and(|record| record.live))
}

/// A report for each Drain whose counts have changed.
pub(super) fn reports(state: &State, counted: &BTreeMap<NodeId, Counted>, now: UnixMillis) -> Vec<Command> {
    let differing = state.drains().filter_map(|drain| {
        let mut remaining = with_pinned(state, drain, remaining(state, drain, counted, now)?)?;
        let details = details(state, drain, counted, &mut remaining)?;
        let sum = |count: fn(&DrainDetails) -> u64| details.values().map(count).sum::<u64>();
        let is_known = drain.status.reported_at.is_some_and(|reported| {
            let is_recent = Timestamp::from(now).unix_seconds < reported.unix_seconds + IDLE_REPORT_SECONDS;
            remaining == recorded(state, drain)
                && sum(|node| node.kept_clients) == drain.details().kept_clients
                && (is_recent || sum(|node| node.idle) == drain.details().idle)
        });
        (!is_known).then(|| Command::ReportDrain {
            name: drain.metadata.name.clone(),
            uid: drain.metadata.uid.clone(),
            remaining,
            details,
        })
    });
    differing.collect()
}

/// The idle sessions and kept clients by node. Adds the lost nodes whose clients are still pinned to `left`. `None` while the clients
/// cannot be counted, or if only removed nodes have them, which a report cannot name.
fn details(
    state: &State,
    drain: &Drain,
    counted: &BTreeMap<NodeId, Counted>,
    left: &mut BTreeMap<NodeId, u64>,
) -> Option<BTreeMap<NodeId, DrainDetails>> {
    let kept = state.clients_kept_by_drain(&drain.metadata.name)?;
    for node in kept.keys().filter(|node| state.node(**node).is_some()) {
        left.entry(*node).or_default();
    }
    if !kept.is_empty() && !kept.keys().any(|node| left.contains_key(node)) {
        return None;
    }
    let endpoints = state.endpoints_of_drain(&drain.metadata.name);
    let details = left.iter().map(|(node, sessions)| {
        let idle = counted.get(node).map_or(0, |counted| match drain.spec.target.node {
            Some(_) => counted.idle,
            None => endpoints
                .iter()
                .filter_map(|endpoint| Some(counted.of(drain, *endpoint)?.idle))
                .sum(),
        });
        let (idle, kept_clients) = (idle.min(*sessions), kept.get(node).copied().unwrap_or(0));
        (*node, DrainDetails { idle, kept_clients })
    });
    Some(
        details
            .filter(|(_, details)| *details != DrainDetails::default())
            .collect(),
    )
}

/// Remaining sessions per node that is live or may only be paused, using the recorded count for a node that did not respond. `None` if a count is
/// unknown, or the drained node is absent or down: an incomplete sum could end the drain early.
fn remaining(
    state: &State,
    drain: &Drain,
    counted: &BTreeMap<NodeId, Counted>,
    now: UnixMillis,
) -> Option<BTreeMap<NodeId, u64>> {
    let endpoints = state.endpoints_of_drain(&drain.metadata.name);
    let target = drain.spec.target.drained();
    let recorded = recorded(state, drain);
    let present = state
        .nodes()
        .filter(|(_, record)| record.live || record.may_be_paused(now));
    let concerned = present.filter(|(_, record)| match target {
        Some(Drained::Node(name)) => record.facts.name == name,
        Some(Drained::Endpoint(_) | Drained::Backend { .. } | Drained::Server { .. }) => !record.facts.witness,
        None => false,
    });
    let left = concerned.map(|(node, record)| {
        let left = match (counted.get(&node), target) {
            _ if record.facts.witness => 0,
            // A node that still has floating addresses gets new sessions, so it is not empty.
            (Some(Counted { all: 0, .. }), Some(Drained::Node(_))) if !state.addresses_held_by(node).is_empty() => {
                return None;
            }
            (Some(counted), Some(Drained::Node(_))) => counted.all,
            (Some(counted), _) => {
                // A Drain or endpoint that is newer than the request has no count yet.
                let at = endpoints
                    .iter()
                    .map(|endpoint| Some(counted.of(drain, *endpoint)?.sessions));
                at.sum::<Option<u64>>()?
            }
            (None, _) => *recorded.get(&node)?,
        };
        Some((node, left))
    });
    let left: Option<BTreeMap<NodeId, u64>> = left.collect();
    left.filter(|left| !left.is_empty())
}

/// Adds the flows that may still fail over from a lost node. Pins of live nodes are a lower bound too, because a flow
/// may have moved after its new node counted. `None` if only removed nodes have pins, which a report cannot name.
fn with_pinned(state: &State, drain: &Drain, mut left: BTreeMap<NodeId, u64>) -> Option<BTreeMap<NodeId, u64>> {
    let pinned = state.flows_pinned_to_drain(&drain.metadata.name);
    for (node, flows) in pinned.iter().filter(|(node, _)| state.node(**node).is_some()) {
        let sessions = left.entry(*node).or_default();
        *sessions = (*sessions).max(*flows);
    }
    (pinned.is_empty() || left.values().any(|sessions| *sessions > 0)).then_some(left)
}

/// A Drain's recorded counts, by node ID.
fn recorded(state: &State, drain: &Drain) -> BTreeMap<NodeId, u64> {
    let remaining = &drain.status.remaining;
    let nodes = state.nodes().filter_map(|(node, record)| {
        let known = remaining.iter().find(|known| known.node == record.facts.name)?;
        Some((node, known.sessions))
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::Incarnation;
    use guideway_resources::Kind;
    use serde_json::json;

    use super::*;
    use crate::fixture;

    /// Long after node `c` went down.
    const NOW: UnixMillis = UnixMillis(fixture::NOW.0 + 60_000);

    /// Nodes `a`, `b` and `c`, of which `c` is not live; a Backend with two endpoints, and Drains of one, of both, of a
    /// node.
    fn state() -> State {
        let mut state = fixture::founded_by(fixture::facts("a"));
        fixture::bring_up(&mut state, fixture::NOW, &["a", "b", "c"]);
        let (node, incarnation) = (NodeId(3), Incarnation(1));
        fixture::apply(&mut state, fixture::NOW, Command::NodeDown { node, incarnation });
        let endpoints = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80}]);
        fixture::create(&mut state, Kind::Backend, "db", &json!({ "endpoints": endpoints }));
        for (name, target) in [
            ("one", json!({"endpoint": {"ip": "10.0.0.1", "port": 80}})),
            ("both", json!({"backend": {"namespace": "default", "name": "db"}})),
            ("node", json!({"node": {"name": "b"}})),
        ] {
            let spec = json!({"target": target, "force": true});
            fixture::create(&mut state, Kind::Drain, name, &spec);
        }
        state
    }

    fn endpoint(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 80))
    }

    fn counted(all: u64, at: [u64; 2]) -> Counted {
        let at = [(endpoint(1), at[0]), (endpoint(2), at[1])];
        Counted {
            all,
            at: at.into_iter().collect(),
            ..Counted::default()
        }
    }

    /// The reported counts, by Drain name.
    fn reported(state: &State, counted: &BTreeMap<NodeId, Counted>) -> BTreeMap<String, Vec<(u64, u64)>> {
        let reports = reports(state, counted, UnixMillis(NOW.0 + 5000))
            .into_iter()
            .map(|command| match command {
                Command::ReportDrain {
                    name, uid, remaining, ..
                } => {
                    assert_eq!(uid, fixture::uid(Kind::Drain, &name));
                    (name, remaining.into_iter().map(|(node, left)| (node.0, left)).collect())
                }
                other => panic!("{other:?}"),
            });
        reports.collect()
    }

    #[test]
    fn no_drain_needs_no_count() {
        assert_eq!(endpoints_to_count(&State::default()), None);
        assert_eq!(endpoints_to_count(&state()), Some(vec![endpoint(1), endpoint(2)]));
    }

    #[test]
    fn only_a_loss_since_the_request_voids_the_counts() {
        let (requested, mut now) = (state(), state());
        assert!(!has_lost_node(&requested, &now));
        let (node, incarnation) = (NodeId(2), Incarnation(1));
        fixture::apply(&mut now, fixture::NOW, Command::NodeDown { node, incarnation });
        assert!(has_lost_node(&requested, &now));
        assert!(!has_lost_node(&now, &requested), "a node that returns voids nothing");
    }

    #[test]
    fn drains_are_counted_per_live_node() {
        let answers = |list: &[(u64, Counted)]| -> BTreeMap<NodeId, Counted> {
            list.iter()
                .map(|(node, counted)| (NodeId(*node), counted.clone()))
                .collect()
        };
        // The nodes' counts, and the expected reports for `one`, `both` and `node`.
        let table = [
            ("no one answered", answers(&[]), [None, None, None]),
            (
                "all did",
                answers(&[(1, counted(9, [2, 3])), (2, counted(8, [1, 0]))]),
                [
                    Some(vec![(1, 2), (2, 1)]),
                    Some(vec![(1, 5), (2, 1)]),
                    Some(vec![(2, 8)]),
                ],
            ),
            (
                "one that is live did not, and one that is not live did",
                answers(&[(1, counted(9, [2, 3])), (3, counted(7, [7, 7]))]),
                [None, None, None],
            ),
            (
                "nothing is left",
                answers(&[(1, counted(4, [0, 0])), (2, counted(0, [0, 0]))]),
                [
                    Some(vec![(1, 0), (2, 0)]),
                    Some(vec![(1, 0), (2, 0)]),
                    Some(vec![(2, 0)]),
                ],
            ),
        ];
        for (what, answers, expected) in table {
            let names = ["one", "both", "node"].map(str::to_owned);
            let expected = names.into_iter().zip(expected);
            let expected: BTreeMap<String, Vec<(u64, u64)>> =
                expected.filter_map(|(name, left)| Some((name, left?))).collect();
            assert_eq!(reported(&state(), &answers), expected, "{what}");
        }
    }

    #[test]
    fn idle_counts_alone_are_reported_seldom() {
        let mut state = state();
        let mut both = BTreeMap::from([(NodeId(1), counted(9, [2, 3])), (NodeId(2), counted(8, [1, 0]))]);
        for report in reports(&state, &both, NOW) {
            fixture::apply(&mut state, NOW, report);
        }
        both.get_mut(&NodeId(1)).expect("counted").idle_at = [(endpoint(2), 2)].into();
        assert_eq!(reports(&state, &both, NOW), []);
        let later = UnixMillis(NOW.0 + 3000);
        for report in reports(&state, &both, later) {
            fixture::apply(&mut state, later, report);
        }
        let idle = state
            .drains()
            .map(|drain| (drain.metadata.name.as_str(), drain.details().idle));
        assert_eq!(Vec::from_iter(idle), [("both", 2), ("node", 0), ("one", 0)]);
    }

    #[test]
    fn unchanged_and_missing_counts_are_kept() {
        let mut state = state();
        let both: BTreeMap<NodeId, Counted> = [(NodeId(1), counted(9, [2, 3])), (NodeId(2), counted(8, [1, 0]))]
            .into_iter()
            .collect();
        for report in reports(&state, &both, NOW) {
            fixture::apply(&mut state, NOW, report);
        }
        assert_eq!(reported(&state, &both), BTreeMap::new());
        // Only node 1 answers, and has one session less to the first endpoint.
        let one: BTreeMap<NodeId, Counted> = [(NodeId(1), counted(8, [1, 3]))].into_iter().collect();
        let expected = [
            ("one".to_owned(), vec![(1, 1), (2, 1)]),
            ("both".to_owned(), vec![(1, 4), (2, 1)]),
        ];
        assert_eq!(reported(&state, &one), expected.into_iter().collect());
        // A node that is marked down may only be paused.
        let (node, incarnation) = (NodeId(2), Incarnation(1));
        fixture::apply(&mut state, NOW, Command::NodeDown { node, incarnation });
        let first = BTreeMap::from([(NodeId(1), counted(9, [2, 3]))]);
        assert_eq!(reports(&state, &first, UnixMillis(NOW.0 + 2500)), []);
        // A lost node's sessions no longer count, and its own drain gets no report.
        let expected = [("one".to_owned(), vec![(1, 2)]), ("both".to_owned(), vec![(1, 5)])];
        assert_eq!(reported(&state, &first), expected.into_iter().collect());
    }
}
