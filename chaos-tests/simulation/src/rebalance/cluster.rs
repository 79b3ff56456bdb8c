//! The replicated state, and the plans that the nodes serve after their lag.

use std::sync::Arc;

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::plan::{ListenerName, Pool};
use guideway_plan::{Incarnation, NodeId, Plan};
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::Rebalance;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::plan::compile;
use guideway_state::{Command, Outcome, Proposal, State};
use serde_json::json;

use super::{Control, Obstacle};
use crate::action::NODES;
use crate::manifests;

/// How long the leader takes to mark a lost node as down.
pub(super) const DETECTION_MS: u64 = 1500;

const FIRST_INCARNATION: Incarnation = Incarnation(1);

pub(super) struct Cluster {
    state: State,
    /// Every plan with the time of its commit, oldest first.
    plans: Vec<(u64, Plan)>,
    lags_ms: [u64; NODES],
    incarnations: [Incarnation; NODES],
    /// The lost node, and when it was lost.
    lost: Option<(usize, u64)>,
    control: Option<Control>,
}

impl Cluster {
    pub(super) fn new(
        weights: &[u64],
        pace: u64,
        lags_ms: [u64; NODES],
        obstacle: Option<Obstacle>,
        control: Option<Control>,
    ) -> Cluster {
        let object = |kind: &str, spec| {
            manifests::create(json!({"kind": kind, "metadata": {"name": "r", "namespace": "default"}, "spec": spec}))
        };
        let listener = json!({"name": "mqtt", "port": 1883, "protocol": "TCP"});
        let backend = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
        let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "r"});
        let affinity = if obstacle == Some(Obstacle::Affinity) {
            "ClientIP"
        } else {
            "FiveTuple"
        };
        let mode = if obstacle == Some(Obstacle::Flooded) {
            "DirectReturn"
        } else {
            "Proxy"
        };
        let configuration = [
            object(
                "Gateway",
                json!({"gatewayClassName": "guideway", "listeners": [listener]}),
            ),
            object(
                "TCPRoute",
                json!({"parentRefs": [{"name": "r"}], "rules": [{"backendRefs": [backend]}]}),
            ),
            object(
                "BackendTrafficPolicy",
                json!({"targetRefs": [target], "affinity": {"type": affinity}, "forwarding": {"mode": mode}}),
            ),
        ];
        let weights = weights.iter().map(|weight| u32::try_from(*weight).unwrap_or(1));
        let mut commands = manifests::bootstrap_commands(configuration, &weights.enumerate().collect());
        commands.extend((0..NODES).map(|node| Command::NodeUp {
            node: Cluster::id(node),
            incarnation: FIRST_INCARNATION,
            facts: manifests::facts(node),
        }));
        let spec = json!({"targetRef": {"kind": "TCPRoute", "name": "r"}, "pace": {"sessionsPerSecond": pace}});
        commands.push(object("Rebalance", spec));
        commands.extend(obstacle.and_then(command_of));
        let mut state = State::default();
        commands.into_iter().for_each(|command| apply(&mut state, command, 0));
        Cluster {
            plans: vec![(0, compile(&state, None))],
            state,
            lags_ms,
            incarnations: [FIRST_INCARNATION; NODES],
            lost: None,
            control,
        }
    }

    pub(super) fn id(node: usize) -> NodeId {
        NodeId(node as u64 + 1)
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn rebalance(&self) -> Arc<Rebalance> {
        match self.state.list(Kind::Rebalance, None, None).next() {
            Some(Object::Rebalance(rebalance)) => Arc::clone(rebalance),
            _ => unreachable!("nothing deletes it"),
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> + use<> {
        let lost = self.lost.map(|(node, _)| node);
        (0..NODES).filter(move |node| Some(*node) != lost)
    }

    pub(super) fn lose_node(&mut self, node: usize, now: u64) {
        self.lost = Some((node, now));
    }

    pub(super) fn return_node(&mut self, node: usize, now: u64) {
        self.lost = None;
        let up = Command::NodeUp {
            node: Cluster::id(node),
            incarnation: self.incarnations[node],
            facts: manifests::facts(node),
        };
        self.commit(up, now);
    }

    pub(super) fn restart_node(&mut self, node: usize, now: u64) {
        self.incarnations[node].0 += 1;
        self.return_node(node, now);
    }

    pub(super) fn commit(&mut self, command: Command, now: u64) {
        apply(&mut self.state, command, now);
        let plan = compile(&self.state, self.plans.last().map(|(_, plan)| plan));
        self.plans.push((now, plan));
    }

    /// Marks a lost node as down, and lets the nodes that serve a prepared generation acknowledge it.
    pub(super) fn advance(&mut self, now: u64) {
        if let Some((node, _)) = self.lost.filter(|(_, since)| since + DETECTION_MS == now) {
            let (node, incarnation) = (Cluster::id(node), self.incarnations[node]);
            self.commit(Command::NodeDown { node, incarnation }, now);
        }
        for index in self.running() {
            let (node, incarnation) = (Cluster::id(index), self.incarnations[index]);
            if let Some(generation) = self.state.prepared_generation()
                && self.plan(index, now).prepared == Some(generation)
                && self.state.preparing_nodes().contains(&node)
            {
                let prepared = Command::Prepared {
                    node,
                    incarnation,
                    generation,
                };
                self.commit(prepared, now);
            }
        }
    }

    /// The plan that a node serves.
    pub(super) fn plan(&self, node: usize, now: u64) -> &Plan {
        let served = self
            .plans
            .partition_point(|(since, _)| since + self.lags_ms[node] <= now);
        &self.plans[served.saturating_sub(1)].1
    }

    /// The pool by which a node selects endpoints.
    pub(super) fn pool(&self, node: usize, now: u64) -> &Pool {
        match self.control {
            Some(Control::NoSteering) => pool_of(&self.plans[0].1),
            _ => pool_of(self.plan(node, now)),
        }
    }

    pub(super) fn has_original_table(&self) -> bool {
        pool_of(&self.plans[0].1).table == pool_of(&self.plans[self.plans.len() - 1].1).table
    }
}

/// The command that creates an obstacle, if it is in the state.
fn command_of(obstacle: Obstacle) -> Option<Command> {
    let key = |kind| ObjectKey {
        kind,
        namespace: "default".to_owned(),
        name: "r".to_owned(),
    };
    match obstacle {
        Obstacle::RouteDeleted => Some(Command::Delete {
            key: key(Kind::TcpRoute),
            expected: None,
            uid: None,
        }),
        Obstacle::Flooded => {
            let subject = Subject {
                listener: ListenerName::of(&key(Kind::Gateway), "mqtt"),
                route: "default/r".to_owned(),
            };
            let finding = Finding {
                cause: Cause::Flooded,
                seen: 100_000,
                of: 100_000,
                seconds: 10,
                endpoint: None,
                detail: None,
            };
            Some(Command::ReportFindings {
                node: Cluster::id(0),
                incarnation: FIRST_INCARNATION,
                findings: vec![(subject, vec![finding])],
            })
        }
        Obstacle::Affinity
        | Obstacle::Refusing
        | Obstacle::ClosingAtOnce
        | Obstacle::NoReconnects
        | Obstacle::Unresponsive
        | Obstacle::MissedCounts
        | Obstacle::Flapping => None,
    }
}

fn pool_of(plan: &Plan) -> &Pool {
    &plan.listeners[0].service.routes()[0].pool
}

fn apply(state: &mut State, command: Command, now: u64) {
    let time = UnixMillis(1_700_000_000_000 + now);
    let outcome = state.apply(Proposal { time, command });
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}
