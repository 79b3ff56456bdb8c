//! Computes the next step that reconciles the Raft group with the members in the replicated state. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::NodeId;
use guideway_state::State;

use crate::runtime::raft_types::RaftMetrics;

/// Maximum lag, in entries, of a learner that is promoted. Small, so that the new voter does not delay commits.
const PROMOTION_LAG: u64 = 64;

/// One membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Leave a joint configuration that this or an earlier leader has entered.
    LeaveJoint,
    /// A member of the state is not in the group.
    AddLearner { node: u64, address: String },
    /// A learner is live and has caught up.
    Promote { node: u64 },
    /// A node of the group is no longer a member of the state.
    Remove { node: u64 },
    /// The leader itself is no longer a member; another must remove it.
    TransferLeadership { to: u64 },
}

/// Why leadership is handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferReason {
    /// This node is leaving, so any successor will do.
    Leaving,
    /// This node could remain the leader.
    Voluntary,
}

/// The Raft group as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) leader: u64,
    /// Whether a change is in progress.
    pub(crate) changing: bool,
    /// Voters of the old or the new configuration.
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) learners: BTreeSet<u64>,
    /// Each node's match index.
    pub(crate) matched: BTreeMap<u64, u64>,
    /// The leader's last entry.
    pub(crate) last: u64,
}

impl Group {
    pub(crate) fn new(metrics: &RaftMetrics) -> Group {
        let membership = metrics.membership_config.membership();
        let replication = metrics.replication.iter().flatten();
        Group {
            leader: metrics.id,
            changing: membership.get_joint_config().len() > 1,
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            matched: replication
                .filter_map(|(node, log_id)| Some((*node, (*log_id)?.index)))
                .collect(),
            last: metrics.last_log_index.unwrap_or_default(),
        }
    }

    pub(crate) fn has_caught_up(&self, node: u64) -> bool {
        self.matched
            .get(&node)
            .is_some_and(|matched| matched + PROMOTION_LAG >= self.last)
    }

    /// The other live, caught-up voters, by descending match index, with draining nodes and then witnesses last.
    pub(crate) fn successors(&self, state: &State, reason: TransferReason) -> Vec<u64> {
        let drained: BTreeSet<u64> = state.draining_nodes().map(|(node, _)| node.0).collect();
        // Two draining nodes would pass leadership back and forth.
        let spares_drained = reason == TransferReason::Voluntary && drained.contains(&self.leader);
        let witnesses: BTreeSet<u64> = state.witnesses().map(|node| node.0).collect();
        let spares_drained = spares_drained && !witnesses.contains(&self.leader);
        let live = |node: &&u64| state.node(NodeId(**node)).is_some_and(|record| record.live);
        let others = self.voters.iter().filter(|node| **node != self.leader).filter(live);
        let eligible = others.filter(|node| self.has_caught_up(**node) && !(spares_drained && drained.contains(*node)));
        let mut eligible: Vec<u64> = eligible.copied().collect();
        // A witness would hand leadership straight back.
        eligible.retain(|node| reason == TransferReason::Leaving || !witnesses.contains(node));
        eligible.sort_by_key(|node| {
            (
                witnesses.contains(node),
                drained.contains(node),
                Reverse(self.matched.get(node)),
            )
        });
        eligible
    }

    /// The next membership change, if one is needed.
    pub(crate) fn next_step(&self, state: &State) -> Option<Step> {
        if self.changing {
            return Some(Step::LeaveJoint);
        }
        let in_group = |node: u64| self.voters.contains(&node) || self.learners.contains(&node);
        let gone = |node: &&u64| state.node(NodeId(**node)).is_none();
        let others = self
            .voters
            .iter()
            .chain(&self.learners)
            .filter(|node| **node != self.leader);
        if let Some(node) = others.clone().find(gone) {
            return Some(Step::Remove { node: *node });
        }
        if gone(&&self.leader) {
            let to = self.successors(state, TransferReason::Leaving).first().copied();
            return to.map(|to| Step::TransferLeadership { to });
        }
        let missing = state.nodes().find(|(node, _)| !in_group(node.0));
        if let Some((node, record)) = missing {
            return Some(Step::AddLearner {
                node: node.0,
                address: record.facts.peer_address.clone(),
            });
        }
        let ready =
            |node: &&u64| self.has_caught_up(**node) && state.node(NodeId(**node)).is_some_and(|record| record.live);
        self.learners
            .iter()
            .find(ready)
            .map(|node| Step::Promote { node: *node })
    }
}

#[cfg(test)]
mod tests {
    use guideway_resources::level;
    use std::sync::Arc;

    use guideway_plan::node::{Incarnation, NodeInfo};
    use guideway_resources::Object;
    use guideway_resources::meta::{Uid, UnixMillis};
    use guideway_resources::resource::{Drain, DrainNode};
    use guideway_state::{Command, Proposal};

    use super::*;

    fn facts(node: u64) -> NodeInfo {
        NodeInfo {
            name: format!("n{node}"),
            peer_address: format!("127.0.0.{node}:1"),
            api_url: String::new(),
            metrics_url: String::new(),
            data_address: None,
            version: String::new(),
            level: level::CURRENT,
            witness: false,
        }
    }

    /// A state with nodes 1 to `count`, those in `live` being live.
    fn state(count: u64, live: &[u64]) -> State {
        let mut state = State::default();
        let init = Command::InitCluster {
            cluster: Uid("c".to_owned()),
            hash_seed: [0; 16],
            uids: [Uid("a".to_owned()), Uid("b".to_owned())],
            node: facts(1),
        };
        let joins = (2..=count).map(|node| Command::JoinNode { node: facts(node) });
        let ups = live.iter().map(|node| Command::NodeUp {
            node: NodeId(*node),
            incarnation: Incarnation(*node),
            facts: facts(*node),
        });
        for command in std::iter::once(init).chain(joins).chain(ups) {
            let time = UnixMillis::default();
            state.apply(Proposal { time, command });
        }
        state
    }

    fn group(leader: u64, voters: &[u64], learners: &[u64], matched: &[(u64, u64)]) -> Group {
        Group {
            leader,
            changing: false,
            voters: voters.iter().copied().collect(),
            learners: learners.iter().copied().collect(),
            matched: matched.iter().copied().collect(),
            last: 1000,
        }
    }

    /// Creates a Drain for a node.
    fn drain(state: &mut State, node: u64) {
        let name = facts(node).name;
        let mut drain = Drain::default();
        drain.metadata.name.clone_from(&name);
        drain.spec.target.node = Some(DrainNode { name });
        drain.spec.force = true;
        let command = Command::Create {
            object: Object::Drain(Arc::new(drain)),
            uid: Uid("d".to_owned()),
        };
        let time = UnixMillis::default();
        state.apply(Proposal { time, command });
        assert!(state.draining_nodes().any(|(drained, _)| drained.0 == node));
    }

    #[test]
    fn draining_node_is_last_choice_of_successor() {
        let group = group(1, &[1, 2, 3], &[], &[(2, 999), (3, 990)]);
        let mut state = state(3, &[1, 2, 3]);
        let successors = |state: &State| {
            [TransferReason::Leaving, TransferReason::Voluntary].map(|why| group.successors(state, why))
        };
        assert_eq!(successors(&state), [vec![2, 3], vec![2, 3]]);
        drain(&mut state, 2);
        assert_eq!(successors(&state), [vec![3, 2], vec![3, 2]]);
        drain(&mut state, 1);
        assert_eq!(successors(&state), [vec![3, 2], vec![3]]);
        drain(&mut state, 3);
        assert_eq!(successors(&state), [vec![2, 3], vec![]]);
    }

    #[test]
    fn group_reconciles_one_step_at_a_time() {
        let add = |node: u64| Step::AddLearner {
            node,
            address: facts(node).peer_address,
        };
        let cases = [
            ("nothing to do", state(1, &[1]), group(1, &[1], &[], &[]), None),
            (
                "a member is missing",
                state(2, &[1]),
                group(1, &[1], &[], &[]),
                Some(add(2)),
            ),
            (
                "it is far behind",
                state(2, &[1, 2]),
                group(1, &[1], &[2], &[(2, 900)]),
                None,
            ),
            (
                "it has caught up and is not live",
                state(2, &[1]),
                group(1, &[1], &[2], &[(2, 999)]),
                None,
            ),
            (
                "it has caught up and is live",
                state(2, &[1, 2]),
                group(1, &[1], &[2], &[(2, 990)]),
                Some(Step::Promote { node: 2 }),
            ),
            (
                "a voter left",
                state(2, &[1, 2]),
                group(1, &[1, 2, 3], &[], &[]),
                Some(Step::Remove { node: 3 }),
            ),
            (
                "a learner left",
                state(2, &[1, 2]),
                group(1, &[1, 2], &[3], &[]),
                Some(Step::Remove { node: 3 }),
            ),
            (
                "a change was begun",
                state(2, &[1]),
                Group {
                    changing: true,
                    ..group(1, &[1], &[], &[])
                },
                Some(Step::LeaveJoint),
            ),
            (
                "the leader left",
                state(3, &[1, 2, 3]),
                group(9, &[1, 2, 3, 9], &[], &[(1, 3), (2, 999), (3, 5)]),
                Some(Step::TransferLeadership { to: 2 }),
            ),
            (
                "the leader left and no one is live",
                state(1, &[]),
                group(9, &[1, 9], &[], &[(1, 999)]),
                None,
            ),
        ];
        for (what, state, group, step) in cases {
            assert_eq!(group.next_step(&state), step, "{what}");
        }
    }
}
