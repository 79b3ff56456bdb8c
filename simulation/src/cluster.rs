//! The cluster of a run: its nodes, its clients and endpoints, and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use guideway_duties::leader::Term;
use guideway_duties::pins::Answer;
use guideway_model::node::NodeFacts;
use guideway_model::pin::Holder;
use guideway_model::state::Applied;
use guideway_model::{Command, Incarnation, NodeId, Plan, Proposal};
use serde::Serialize;

use crate::action::{AT_FIRST, Action, CLIENTS, NODES};
use crate::manifests;
use crate::node::{Moment, Process, through_snapshot};
use crate::oracle::{Broken, Oracles};
use crate::parts::Parts;

mod agreement;

/// A turn of everything while something is under way, and while nothing is, in milliseconds.
const TURN_MS: [u64; 2] = [40, 500];

/// The same at the end, when nobody sends any more.
const REST_TURN_MS: u64 = 2_500;

/// After the last action, all faults healed, everything must have come to rest: longer than flows, orphans and graces last.
const REST_MS: u64 = 200_000;

/// What a run did.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    /// Datagrams that reached an endpoint.
    pub datagrams: u64,
    /// Generations that became active.
    pub generations: u64,
    /// Entries of the log.
    pub entries: u64,
    /// Flows that moved although their endpoint was there, by the limit that allows it.
    pub exceptions: BTreeMap<&'static str, u64>,
}

/// One place for a node.
pub(crate) struct Seat {
    pub(crate) facts: NodeFacts,
    pub(crate) id: NodeId,
    starts: u64,
    /// What the last start left on its disk.
    disk: Applied,
    pub(crate) process: Option<Process>,
    pub(crate) connected: bool,
    /// Since when it has been up, connected and moving; `None` while it is not.
    pub(crate) calm_since: Option<u64>,
    /// Since when the others do not hear from it.
    silent_since: Option<u64>,
    answer: Option<Answer>,
}

/// Everything there is.
pub(crate) struct Cluster<'a> {
    pub(crate) parts: &'a dyn Parts,
    pub(crate) now: Moment,
    pub(crate) seats: Vec<Seat>,
    /// The log as it is agreed, and the state after it.
    log: Vec<Proposal>,
    pub(crate) agreed: Applied,
    leader: Option<usize>,
    /// Since when there is a leader, or none.
    elected: u64,
    term: Term,
    looked: u64,
    weights: BTreeMap<usize, u32>,
    pub(crate) drained: BTreeSet<usize>,
    dead: BTreeSet<usize>,
    unreached: BTreeSet<(usize, usize)>,
    /// The node that had each client's last datagram.
    homes: [usize; CLIENTS],
    datagrams: u64,
}

/// Carries the actions out on a cluster of these parts, heals every fault, and waits until all is at rest.
///
/// # Errors
/// An invariant does not hold.
pub fn run(actions: &[Action], parts: &dyn Parts) -> Result<Summary, Broken> {
    let mut cluster = Cluster::new(parts);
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
    cluster.pass(REST_MS, [TURN_MS[0], REST_TURN_MS], &mut oracles)?;
    oracles.at_rest(&cluster)?;
    Ok(Summary {
        datagrams: cluster.datagrams,
        generations: cluster.agreed.state.active_generation(),
        entries: cluster.agreed.index,
        exceptions: oracles.exceptions(),
    })
}

impl<'a> Cluster<'a> {
    fn new(parts: &'a dyn Parts) -> Cluster<'a> {
        let now = Moment {
            millis: 0,
            origin: Instant::now(),
        };
        let seats = (0..NODES).map(Seat::new).collect();
        let mut cluster = Cluster {
            parts,
            now,
            seats,
            log: Vec::new(),
            agreed: Applied::default(),
            leader: Some(0),
            elected: 0,
            term: Term::new(1),
            looked: 0,
            weights: (0..AT_FIRST).map(|endpoint| (endpoint, 1)).collect(),
            drained: BTreeSet::new(),
            dead: BTreeSet::new(),
            unreached: BTreeSet::new(),
            homes: std::array::from_fn(|client| client % NODES),
            datagrams: 0,
        };
        cluster.found();
        cluster
    }

    /// Moves time on, and everything with it.
    fn wait(&mut self, millis: u64, oracles: &mut Oracles) -> Result<(), Broken> {
        self.pass(millis, TURN_MS, oracles)
    }

    fn pass(&mut self, millis: u64, [busy, quiet]: [u64; 2], oracles: &mut Oracles) -> Result<(), Broken> {
        let end = self.now.millis + millis;
        while self.now.millis < end {
            let step = if self.is_busy() { busy } else { quiet };
            self.now.millis = (self.now.millis + step).min(end);
            self.turn(oracles)?;
        }
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.seats.iter().any(|seat| {
            let waits = |process: &Process| process.applied.index < self.agreed.index || process.is_busy();
            seat.answer.is_some() || seat.connected && seat.process.as_ref().is_some_and(waits)
        })
    }

    fn turn(&mut self, oracles: &mut Oracles) -> Result<(), Broken> {
        self.elect();
        for node in 0..NODES {
            self.turn_of(node, oracles)?;
        }
        self.lead(oracles)?;
        oracles.turn(self)
    }

    fn turn_of(&mut self, node: usize, oracles: &mut Oracles) -> Result<(), Broken> {
        let now = self.now;
        let silent = self.silent_to(node);
        let seat = &mut self.seats[node];
        seat.note_calm(now.millis);
        let Some(process) = seat
            .process
            .as_mut()
            .filter(|process| process.stalled_until <= now.millis)
        else {
            return Ok(());
        };
        if seat.connected {
            let known = usize::try_from(process.applied.index).unwrap_or(usize::MAX);
            process.apply(self.log.get(known..).unwrap_or_default(), self.parts);
        }
        if let Some(answer) = seat.answer.take() {
            process.answer(if seat.connected { answer } else { Answer::Failed }, now);
        }
        if let Some(client) = process.flows.close_drained(now.micros()) {
            oracles.closed(client, node);
        }
        let said = process.turn(now, &seat.facts, &silent, self.parts);
        for command in said.others {
            let commands = match &command {
                Command::ReportHealth { .. } => self.parts.health(command, &self.agreed.state),
                _ => vec![command],
            };
            for command in commands {
                self.propose(node, command, oracles)?;
            }
        }
        if let Some(command) = said.pins {
            let answer = self.propose(node, command, oracles)?;
            self.seats[node].answer = Some(answer);
        }
        Ok(())
    }

    /// Endpoints that do not answer a node.
    pub(crate) fn silent_to(&self, node: usize) -> BTreeSet<SocketAddr> {
        let unreached = self.unreached.iter().filter(|(from, _)| *from == node);
        let silent = unreached.map(|(_, endpoint)| endpoint).chain(&self.dead);
        silent.map(|endpoint| manifests::endpoint(*endpoint)).collect()
    }

    fn act(&mut self, action: Action, oracles: &mut Oracles) -> Result<(), Broken> {
        self.elect();
        match action {
            Action::Send { client, node } => self.send(client, node, oracles)?,
            Action::SendAll => self.send_all(0, oracles)?,
            Action::Reroute { shift } => self.send_all(shift, oracles)?,
            // Nobody takes a change without a leader.
            Action::Add { .. } | Action::Remove { .. } | Action::Drain { .. } | Action::DrainAndClose { .. }
                if self.leader.is_none() => {}
            Action::Add { endpoint, weight } => {
                self.weights.insert(endpoint, weight);
                self.configure(oracles)?;
            }
            Action::Remove { endpoint } => {
                // The last one stays: without endpoints there is nothing to see.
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
            Action::Answer { endpoint, answers } => put(&mut self.dead, endpoint, !answers),
            Action::Reach {
                node,
                endpoint,
                reaches,
            } => put(&mut self.unreached, (node, endpoint), !reaches),
            Action::Kill { node } => self.seats[node].kill(),
            Action::Start { node, from_snapshot } => self.start(node, from_snapshot),
            Action::Connect { node, connected } => self.seats[node].connected = connected,
            Action::Stall { node, millis } => {
                if let Some(process) = &mut self.seats[node].process {
                    process.stalled_until = self.now.millis + millis;
                }
            }
            Action::Lead { node } => self.hand_over(node),
            Action::Wait { millis } => self.wait(millis, oracles)?,
        }
        Ok(())
    }

    /// Whether an endpoint is in the set, answers, and is not agreed to be down.
    pub(crate) fn has(&self, endpoint: usize) -> bool {
        let address = manifests::endpoint(endpoint);
        let mut verdicts = self.agreed.state.verdicts();
        let is_down = verdicts.any(|(watched, verdict)| watched.endpoint == address && verdict.down);
        self.weights.contains_key(&endpoint) && !self.dead.contains(&endpoint) && !is_down
    }

    /// Whether a node has applied all that is agreed, reaches every endpoint, and may send new clients to one.
    pub(crate) fn can_serve(&self, node: usize) -> bool {
        let process = self.seats[node].process.as_ref();
        let is_up_to_date = process.is_some_and(|process| process.planned() == Some(self.agreed.index));
        let mut takers = self.weights.keys().filter(|endpoint| !self.drained.contains(endpoint));
        is_up_to_date && self.silent_to(node).is_empty() && takers.any(|endpoint| self.has(*endpoint))
    }

    /// Since when commands are taken, if they are.
    pub(crate) fn led_since(&self) -> Option<u64> {
        self.leader.map(|_| self.elected)
    }

    /// The newest plan that a node has compiled.
    pub(crate) fn newest_plan(&self) -> Option<&Plan> {
        let processes = self.seats.iter().filter_map(|seat| seat.process.as_ref());
        let newest = processes.max_by_key(|process| process.applied.index)?;
        newest.compiled()
    }

    fn serves(&self, node: usize) -> bool {
        self.seats[node].process.as_ref().is_some_and(Process::serves)
    }

    /// Every client sends through the node that is `shift` after its last, or through the next that serves.
    fn send_all(&mut self, shift: usize, oracles: &mut Oracles) -> Result<(), Broken> {
        for client in 0..CLIENTS {
            let first = self.homes[client] + shift;
            let mut nodes = (first..first + NODES).map(|node| node % NODES);
            if let Some(node) = nodes.find(|node| self.serves(*node)) {
                self.send(client, node, oracles)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, client: usize, node: usize, oracles: &mut Oracles) -> Result<(), Broken> {
        if !self.serves(node) {
            return Ok(());
        }
        let silent = self.silent_to(node);
        let now = self.now;
        let process = self.seats[node].process.as_mut();
        let Some(endpoint) = process.and_then(|process| process.receive(client, &silent, now)) else {
            return oracles.dropped(self, client, node);
        };
        self.homes[client] = node;
        self.datagrams += 1;
        oracles.reached(self, client, node, endpoint)
    }

    fn configure(&mut self, oracles: &mut Oracles) -> Result<(), Broken> {
        let command = manifests::replace(manifests::backend(&self.weights));
        self.commit(command, oracles)?;
        Ok(())
    }

    /// Creates this Drain of an endpoint, or deletes the one that it has.
    fn drain(&mut self, endpoint: usize, create: Option<Command>, oracles: &mut Oracles) -> Result<(), Broken> {
        let begins = create.is_some();
        if self.drained.contains(&endpoint) == begins {
            return Ok(());
        }
        let command = create.unwrap_or_else(|| manifests::end_drain(endpoint));
        let (_, is_done) = self.commit(command, oracles)?;
        if is_done {
            put(&mut self.drained, endpoint, begins);
            oracles.drains(endpoint, self.now.millis);
        }
        Ok(())
    }

    fn start(&mut self, node: usize, from_snapshot: bool) {
        let agreed = self.agreed.clone();
        let seat = &mut self.seats[node];
        if seat.process.is_some() {
            return;
        }
        seat.starts += 1;
        let from = if from_snapshot && seat.connected {
            &agreed
        } else {
            &seat.disk
        };
        let applied = Applied {
            index: from.index,
            state: through_snapshot(&from.state).into(),
        };
        let holder = Holder {
            node: seat.id,
            incarnation: Incarnation(seat.starts),
        };
        seat.process = Some(Process::start(holder, applied, agreed.index, self.parts));
    }
}

/// Puts something into a set, or takes it out.
fn put<T: Ord>(set: &mut BTreeSet<T>, what: T, is_in: bool) {
    if is_in {
        set.insert(what);
    } else {
        set.remove(&what);
    }
}

impl Seat {
    fn new(number: usize) -> Seat {
        Seat {
            facts: manifests::facts(number),
            id: NodeId(number as u64 + 1),
            starts: 0,
            disk: Applied::default(),
            process: None,
            connected: true,
            calm_since: None,
            silent_since: None,
            answer: None,
        }
    }

    fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            self.disk = process.applied;
        }
        self.answer = None;
        self.calm_since = None;
    }

    fn note_calm(&mut self, now: u64) {
        let moves = |process: &Process| process.stalled_until <= now;
        if self.connected && self.process.as_ref().is_some_and(moves) {
            self.calm_since.get_or_insert(now);
        } else {
            self.calm_since = None;
        }
    }
}
