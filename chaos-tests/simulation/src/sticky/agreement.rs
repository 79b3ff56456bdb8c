//! The agreement oracle: two seconds after the last fault has healed, each client reaches one endpoint through every node.
//!
//! It runs the affinity simulation with partitions, restarts, verdicts, drains, redispatch, parallel sessions and changes of mode. A
//! second table of the proxy stands in for the kernel's affinity entries; `chaos-tests/tests/forwarding/agreement.rs` covers the real ones.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_plan::health::LocalHealth;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::Command;
use serde_json::json;

use super::process::Process;
use super::{SETTLING_MS, World, configuration};
use crate::action::{Action, CLIENTS, NODES};
use crate::hooks::Hooks;
use crate::manifests;
use crate::oracle::Violation;

const AGREEMENT_MS: u64 = 2_000;

/// The actions between two checks.
const ROUND: usize = 20;

/// The settings of the route.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Whether `affinity.replication` is `Always`.
    pub replicates_always: bool,
    /// Whether the algorithm is round robin instead of Maglev.
    pub is_round_robin: bool,
    /// Whether the endpoints have an active health check.
    pub is_checked: bool,
}

struct Run<'a> {
    world: World<'a>,
    /// The endpoints that each node cannot connect to.
    failing: [BTreeSet<SocketAddr>; NODES],
}

/// Runs the actions, and heals all faults for a check after every few of them.
///
/// # Errors
/// If the nodes disagree on a client.
pub fn run(actions: &[Action], settings: Settings, hooks: &dyn Hooks) -> Result<(), Violation> {
    let mut run = Run {
        world: World::new(hooks),
        failing: Default::default(),
    };
    let [.., mut policy] = configuration();
    policy["spec"]["affinity"]["replication"] = json!(if settings.replicates_always {
        "Always"
    } else {
        "OnChange"
    });
    policy["spec"]["loadBalancer"] = json!({"type": if settings.is_round_robin { "RoundRobin" } else { "Maglev" }});
    run.world.is_checked = settings.is_checked;
    run.world.commit(manifests::replace(policy));
    run.world.configure();
    run.world.wait(SETTLING_MS);
    for round in actions.chunks(ROUND) {
        for action in round {
            run.act(*action)?;
        }
        run.heal_and_check()?;
    }
    Ok(())
}

impl Run<'_> {
    fn act(&mut self, action: Action) -> Result<(), Violation> {
        match action {
            // Its sessions begin on all nodes at once.
            Action::Send { client, .. } => (0..NODES).for_each(|node| _ = self.open(client, node)),
            Action::SendAll => (0..CLIENTS).for_each(|client| _ = self.open(client, client % NODES)),
            Action::Reroute { shift } => {
                (0..CLIENTS).for_each(|client| _ = self.open(client, (client + shift) % NODES))
            }
            Action::Answer { endpoint, answers } => {
                (0..NODES).for_each(|node| self.set_path(node, endpoint, answers));
                self.vote(manifests::endpoint(endpoint), answers);
            }
            Action::Reach {
                node,
                endpoint,
                reaches,
            } => self.set_path(node, endpoint, reaches),
            Action::Connect { node, connected: true } => self.world.members[node].cut_off = None,
            Action::Connect { node, .. } | Action::Stall { node, .. } => {
                let cut_off = (self.world.applied.clone(), self.world.now.millis);
                self.world.members[node].cut_off.get_or_insert(cut_off);
            }
            // This simulation has no elections, so their turns go to changes of mode. A node that is cut off misses them.
            Action::Lead { .. } => {
                let connected = self.world.members.iter_mut().filter(|member| member.cut_off.is_none());
                (connected.filter_map(|member| member.process.as_mut())).for_each(Process::change_mode);
            }
            _ => self.world.act(action)?,
        }
        Ok(())
    }

    fn open(&mut self, client: usize, node: usize) -> Option<SocketAddr> {
        let process = self.world.members[node].process.as_mut()?;
        process.open_session(client, self.world.now.micros(), &self.failing[node])
    }

    fn set_path(&mut self, node: usize, endpoint: usize, works: bool) {
        self.failing[node].remove(&manifests::endpoint(endpoint));
        self.failing[node].extend((!works).then(|| manifests::endpoint(endpoint)));
    }

    /// Every connected node reports an endpoint's health.
    fn vote(&mut self, endpoint: SocketAddr, up: bool) {
        let route = ObjectKey {
            kind: Kind::TcpRoute,
            namespace: "default".to_owned(),
            name: "r".to_owned(),
        };
        let health = LocalHealth::new(up, String::new());
        let targets = self.world.applied.state.check_targets_of(&route);
        let targets = targets.iter().filter(|target| target.endpoint == endpoint);
        let changes = Vec::from_iter(targets.map(|target| (target.clone(), Some(health.clone()))));
        let connected = self.world.members.iter().filter(|member| member.cut_off.is_none());
        for holder in Vec::from_iter(connected.filter_map(|member| Some(member.process.as_ref()?.holder))) {
            self.world.commit(Command::ReportHealth {
                node: holder.node,
                incarnation: holder.incarnation,
                changes: changes.clone(),
            });
        }
    }

    fn heal_and_check(&mut self) -> Result<(), Violation> {
        self.failing = Default::default();
        for member in &mut self.world.members {
            member.cut_off = None;
            member.begin();
        }
        // A client that no node knows has no endpoint to agree on.
        self.world.wait(super::TICK_MS);
        self.act(Action::SendAll)?;
        self.world.wait(AGREEMENT_MS);
        for client in 0..CLIENTS {
            let reached: [_; NODES] = std::array::from_fn(|node| self.open(client, node));
            if reached.iter().any(|endpoint| *endpoint != reached[0]) {
                return Err(Violation {
                    oracle: "agreement",
                    found: format!("client {client} reaches {reached:?}"),
                    millis: self.world.now.millis,
                });
            }
        }
        Ok(())
    }
}
