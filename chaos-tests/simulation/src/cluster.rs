//! The simulated cluster: nodes, clients, endpoints and the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use guideway_duties::leader::Term;
use guideway_duties::pins::Answer;
use guideway_plan::node::NodeInfo;
use guideway_plan::pin::Holder;
use guideway_plan::{Incarnation, NodeId, Plan};
use guideway_state::state::Applied;
use guideway_state::{Command, Proposal};
use serde::Serialize;

use crate::action::{Action, CLIENTS, INITIAL_ENDPOINTS, NODES};
use crate::hooks::Hooks;
use crate::manifests;
use crate::node::{Process, SimTime, snapshot_round_trip};
use crate::oracle::{Oracles, Violation};

mod raft;

/// The tick length while the cluster is busy, and while it is idle.
const TICK_MS: [u64; 2] = [40, 500];

/// The idle tick length during the final quiescence period.
const QUIESCENCE_TICK_MS: u64 = 2_500;

/// The final quiescence period, after all faults are healed. Longer than flows, orphans and grace periods last.
const QUIESCENCE_MS: u64 = 200_000;

/// Statistics of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Datagrams that reached an endpoint.
    pub datagrams: u64,
    /// Generations that became active.
    pub generations: u64,
    /// Entries of the log.
    pub entries: u64,
    /// Flows that moved off an available endpoint, by the documented exception that allows it.
    pub exceptions: BTreeMap<&'static str, u64>,
}

/// A cluster member, across restarts.
pub(crate) struct Member {
    pub(crate) facts: NodeInfo,
    pub(crate) id: NodeId,
    starts: u64,
    /// The state that the last incarnation persisted.
    disk: Applied,
    pub(crate) process: Option<Process>,
    pub(crate) connected: bool,
    /// Since when it has been running, connected and not stalled.
    pub(crate) stable_since: Option<u64>,
    /// Since when its peers have had no contact with it.
    silent_since: Option<u64>,
    answer: Option<Answer>,
}

/// The complete simulation state.
pub(crate) struct Cluster<'a> {
    pub(crate) hooks: &'a dyn Hooks,
    pub(crate) now: SimTime,
    pub(crate) members: Vec<Member>,
    /// The committed log. The next field is the state after it.
    log: Vec<Proposal>,
    pub(crate) committed: Applied,
    leader: Option<usize>,
    /// When the cluster last gained or lost a leader.
    elected: u64,
    term: Term,
    last_leader_tick: u64,
    weights: BTreeMap<usize, u32>,
    pub(crate) drained: BTreeSet<usize>,
    dead: BTreeSet<usize>,
    unreached: BTreeSet<(usize, usize)>,
    /// The node that had each client's last datagram.
    last_nodes: [usize; CLIENTS],
    datagrams: u64,
}

/// Runs the actions on a cluster with these hooks, then heals every fault and waits for quiescence.
///
/// # Errors
/// If an invariant is violated.
pub fn run(actions: &[Action], hooks: &dyn Hooks) -> Result<Summary, Violation> {
    let mut cluster = Cluster::new(hooks);
    let mut oracles = Oracles::default();
    cluster.wait(1_000, &mut oracles)?;
    for action in actions {
        cluster.act(*action, &mut oracles)?;
        oracles.compare(&cluster)?;
    }
    for node in 0..NODES {
        cluster.act(Action::Connect { node, connected: true }, &mut oracles)?;
        cluster.act(
            Action::Start {
                node,
                from_snapshot: false,
            },
            &mut oracles,
        )?;
    }
    cluster.wait(7_000, &mut oracles)?;
    cluster.act(Action::SendAll, &mut oracles)?;
    cluster.advance(QUIESCENCE_MS, [TICK_MS[0], QUIESCENCE_TICK_MS], &mut oracles)?;
    oracles.check_quiescent(&cluster)?;
    Ok(Summary {
        datagrams: cluster.datagrams,
        generations: cluster.committed.state.active_generation(),
        entries: cluster.committed.index,
        exceptions: oracles.exceptions(),
    })
}

impl<'a> Cluster<'a> {
    fn new(hooks: &'a dyn Hooks) -> Cluster<'a> {
        let now = SimTime {
            millis: 0,
            origin: Instant::now(),
        };
        let members = (0..NODES).map(Member::new).collect();
        let mut cluster = Cluster {
            hooks,
            now,
            members,
            log: Vec::new(),
            committed: Applied::default(),
            leader: Some(0),
            elected: 0,
            term: Term::new(1),
            last_leader_tick: 0,
            weights: (0..INITIAL_ENDPOINTS).map(|endpoint| (endpoint, 1)).collect(),
            drained: BTreeSet::new(),
            dead: BTreeSet::new(),
            unreached: BTreeSet::new(),
            last_nodes: std::array::from_fn(|client| client % NODES),
            datagrams: 0,
        };
        cluster.bootstrap();
        cluster
    }

    /// Advances the clock, ticking all nodes.
    fn wait(&mut self, millis: u64, oracles: &mut Oracles) -> Result<(), Violation> {
        self.advance(millis, TICK_MS, oracles)
    }

    fn advance(&mut self, millis: u64, [busy, quiet]: [u64; 2], oracles: &mut Oracles) -> Result<(), Violation> {
        let end = self.now.millis + millis;
        while self.now.millis < end {
            let step = if self.is_busy() { busy } else { quiet };
            self.now.millis = (self.now.millis + step).min(end);
            self.tick(oracles)?;
        }
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.members.iter().any(|member| {
            let waits = |process: &Process| process.applied.index < self.committed.index || process.is_busy();
            member.answer.is_some() || member.connected && member.process.as_ref().is_some_and(waits)
        })
    }

    fn tick(&mut self, oracles: &mut Oracles) -> Result<(), Violation> {
        self.elect();
        for node in 0..NODES {
            self.tick_node(node, oracles)?;
        }
        self.lead(oracles)?;
        oracles.tick(self)
    }

    fn tick_node(&mut self, node: usize, oracles: &mut Oracles) -> Result<(), Violation> {
        let now = self.now;
        let silent = self.unreachable_from(node);
        let member = &mut self.members[node];
        member.update_stable_since(now.millis);
        let Some(process) = member
            .process
            .as_mut()
            .filter(|process| process.stalled_until <= now.millis)
        else {
            return Ok(());
        };
        if member.connected {
            let known = usize::try_from(process.applied.index).unwrap_or(usize::MAX);
            process.apply(self.log.get(known..).unwrap_or_default(), self.hooks);
        }
        if let Some(answer) = member.answer.take() {
            process.answer(if member.connected { answer } else { Answer::Failed }, now);
        }
        if let Some(client) = process.flows.close_drained(now.micros()) {
            oracles.closed(client, node);
        }
        let proposals = process.tick(now, &member.facts, &silent, self.hooks);
        for command in proposals.reports {
            let commands = match &command {
                Command::ReportHealth { .. } => self.hooks.health(command, &self.committed.state),
                _ => vec![command],
            };
            for command in commands {
                self.propose(node, command, oracles)?;
            }
        }
        if let Some(command) = proposals.pins {
            let answer = self.propose(node, command, oracles)?;
            self.members[node].answer = Some(answer);
        }
        Ok(())
    }

    /// Endpoints that do not answer a node.
    pub(crate) fn unreachable_from(&self, node: usize) -> BTreeSet<SocketAddr> {
        let unreached = self.unreached.iter().filter(|(from, _)| *from == node);
        let silent = unreached.map(|(_, endpoint)| endpoint).chain(&self.dead);
        silent.map(|endpoint| manifests::endpoint(*endpoint)).collect()
    }

    fn act(&mut self, action: Action, oracles: &mut Oracles) -> Result<(), Violation> {
        self.elect();
        match action {
            Action::Send { client, node } => self.send(client, node, oracles)?,
            Action::SendAll => self.send_all(0, oracles)?,
            Action::Reroute { shift } => self.send_all(shift, oracles)?,
            // Writes need a leader.
            Action::Add { .. } | Action::Remove { .. } | Action::Drain { .. } | Action::DrainAndClose { .. }
                if self.leader.is_none() => {}
            Action::Add { endpoint, weight } => {
                self.weights.insert(endpoint, weight);
                self.configure(oracles)?;
            }
            Action::Remove { endpoint } => {
                // Keep the last endpoint, since an empty pool tests nothing.
                if self.weights.len() > 1 && self.weights.remove(&endpoint).is_some() {
                    self.configure(oracles)?;
                }
            }
            Action::Drain { endpoint, begins } => {
                self.drain(endpoint, begins.then(|| manifests::drain(endpoint)), oracles)?
            }
            Action::DrainAndClose { endpoint } => {
                self.drain(endpoint, Some(manifests::drain_and_close(endpoint)), oracles)?
            }
            Action::Answer { endpoint, answers } => set_membership(&mut self.dead, endpoint, !answers),
            Action::Reach {
                node,
                endpoint,
                reaches,
            } => set_membership(&mut self.unreached, (node, endpoint), !reaches),
            Action::Kill { node } => self.members[node].kill(),
            Action::Start { node, from_snapshot } => self.start(node, from_snapshot),
            Action::Connect { node, connected } => self.members[node].connected = connected,
            Action::Stall { node, millis } => {
                if let Some(process) = &mut self.members[node].process {
                    process.stalled_until = self.now.millis + millis;
                }
            }
            Action::Lead { node } => self.transfer_leadership(node),
            Action::Wait { millis } => self.wait(millis, oracles)?,
        }
        Ok(())
    }

    /// Whether an endpoint is configured, alive and not marked DOWN.
    pub(crate) fn is_available(&self, endpoint: usize) -> bool {
        let address = manifests::endpoint(endpoint);
        let mut verdicts = self.committed.state.verdicts();
        let is_down = verdicts.any(|(watched, verdict)| watched.endpoint == address && verdict.down);
        self.weights.contains_key(&endpoint) && !self.dead.contains(&endpoint) && !is_down
    }

    /// Whether a node is caught up, reaches every endpoint, and has one that accepts new flows.
    pub(crate) fn can_serve(&self, node: usize) -> bool {
        let process = self.members[node].process.as_ref();
        let is_up_to_date = process.is_some_and(|process| process.planned() == Some(self.committed.index));
        let mut candidates = self.weights.keys().filter(|endpoint| !self.drained.contains(endpoint));
        is_up_to_date
            && self.unreachable_from(node).is_empty()
            && candidates.any(|endpoint| self.is_available(*endpoint))
    }

    /// Since when the cluster has had a leader, if it has one.
    pub(crate) fn leader_since(&self) -> Option<u64> {
        self.leader.map(|_| self.elected)
    }

    /// The newest plan that a node has compiled.
    pub(crate) fn newest_plan(&self) -> Option<&Plan> {
        let processes = self.members.iter().filter_map(|member| member.process.as_ref());
        let newest = processes.max_by_key(|process| process.applied.index)?;
        newest.compiled()
    }

    fn serves(&self, node: usize) -> bool {
        self.members[node].process.as_ref().is_some_and(Process::serves)
    }

    /// Every client sends through the node that is `shift` after its last, or through the next that serves.
    fn send_all(&mut self, shift: usize, oracles: &mut Oracles) -> Result<(), Violation> {
        for client in 0..CLIENTS {
            let first = self.last_nodes[client] + shift;
            let mut nodes = (first..first + NODES).map(|node| node % NODES);
            if let Some(node) = nodes.find(|node| self.serves(*node)) {
                self.send(client, node, oracles)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, client: usize, node: usize, oracles: &mut Oracles) -> Result<(), Violation> {
        if !self.serves(node) {
            return Ok(());
        }
        let silent = self.unreachable_from(node);
        let now = self.now;
        let process = self.members[node].process.as_mut();
        let Some(endpoint) = process.and_then(|process| process.receive(client, &silent, now)) else {
            return oracles.dropped(self, client, node);
        };
        self.last_nodes[client] = node;
        self.datagrams += 1;
        oracles.reached(self, client, node, endpoint)
    }

    fn configure(&mut self, oracles: &mut Oracles) -> Result<(), Violation> {
        let command = manifests::replace(manifests::backend(&self.weights));
        self.commit(command, oracles)?;
        Ok(())
    }

    /// Creates this Drain of an endpoint, or deletes the one that it has.
    fn drain(&mut self, endpoint: usize, create: Option<Command>, oracles: &mut Oracles) -> Result<(), Violation> {
        let begins = create.is_some();
        if self.drained.contains(&endpoint) == begins {
            return Ok(());
        }
        let command = create.unwrap_or_else(|| manifests::end_drain(endpoint));
        let (_, is_done) = self.commit(command, oracles)?;
        if is_done {
            set_membership(&mut self.drained, endpoint, begins);
            oracles.drains(endpoint, self.now.millis);
        }
        Ok(())
    }

    fn start(&mut self, node: usize, from_snapshot: bool) {
        let committed = self.committed.clone();
        let member = &mut self.members[node];
        if member.process.is_some() {
            return;
        }
        member.starts += 1;
        let from = if from_snapshot && member.connected {
            &committed
        } else {
            &member.disk
        };
        let applied = Applied {
            index: from.index,
            state: snapshot_round_trip(&from.state).into(),
        };
        let holder = Holder {
            node: member.id,
            incarnation: Incarnation(member.starts),
        };
        member.process = Some(Process::start(holder, applied, committed.index, self.hooks));
    }
}

/// Inserts a value into a set, or removes it.
fn set_membership<T: Ord>(set: &mut BTreeSet<T>, value: T, is_in: bool) {
    if is_in {
        set.insert(value);
    } else {
        set.remove(&value);
    }
}

impl Member {
    fn new(number: usize) -> Member {
        Member {
            facts: manifests::facts(number),
            id: NodeId(number as u64 + 1),
            starts: 0,
            disk: Applied::default(),
            process: None,
            connected: true,
            stable_since: None,
            silent_since: None,
            answer: None,
        }
    }

    fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            self.disk = process.applied;
        }
        self.answer = None;
        self.stable_since = None;
    }

    fn update_stable_since(&mut self, now: u64) {
        let moves = |process: &Process| process.stalled_until <= now;
        if self.connected && self.process.as_ref().is_some_and(moves) {
            self.stable_since.get_or_insert(now);
        } else {
            self.stable_since = None;
        }
    }
}
