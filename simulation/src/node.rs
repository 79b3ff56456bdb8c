//! One start of a simulated node: its state, its plan, its flows, its pins and its opinions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_dataplane::core::time::Micros;
use guideway_duties::pins::{Answer, Reconciler, View};
use guideway_health::core::machine::{Machine, Standing};
use guideway_maglev::TableSize;
use guideway_model::health::{Opinion, Watched};
use guideway_model::node::NodeFacts;
use guideway_model::pin::{Holder, Pins};
use guideway_model::plan::compile_with;
use guideway_model::state::Applied;
use guideway_model::{Command, Plan, Proposal, State};

use crate::flows::{Endpoints, Flows};
use crate::parts::Parts;

/// From one probe of all endpoints to the next, in milliseconds.
const PROBE_MS: u64 = 500;

/// How long a node waits for what it has said of itself or of endpoints, in milliseconds.
const SAID_MS: u64 = 100;

/// One moment, as the cores name it.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Milliseconds since the run began.
    pub millis: u64,
    /// What stands for the beginning.
    pub origin: Instant,
}

impl Moment {
    /// For machines that compare moments.
    pub fn instant(self) -> Instant {
        self.origin + Duration::from_millis(self.millis)
    }

    /// For the data plane.
    pub fn micros(self) -> Micros {
        Micros(self.millis * 1_000)
    }
}

/// One start of a node.
pub(crate) struct Process {
    pub(crate) holder: Holder,
    pub(crate) applied: Applied,
    pub(crate) flows: Flows,
    /// It serves no clients before it has applied this index.
    pub(crate) serves_from: u64,
    /// Until when its control side stands still.
    pub(crate) stalled_until: u64,
    plan: Option<Arc<Plan>>,
    /// What the next plan is compiled from.
    compiled: Option<Plan>,
    /// The index that the plan was compiled at.
    planned: Option<u64>,
    pins: Pins,
    core: Reconciler,
    machines: BTreeMap<Watched, Machine>,
    probed: u64,
    said: u64,
}

/// What a node asks the log for in one turn.
#[derive(Default)]
pub(crate) struct Said {
    /// Of its pins; it waits for an answer.
    pub(crate) pins: Option<Command>,
    /// Of itself and of endpoints; it says so again until the state has it.
    pub(crate) others: Vec<Command>,
}

impl Process {
    /// Starts with a state that it had, or was sent.
    pub(crate) fn start(holder: Holder, applied: Applied, serves_from: u64, parts: &dyn Parts) -> Process {
        Process {
            holder,
            applied,
            flows: Flows::new(holder, parts.detects_stale_flows()),
            serves_from,
            stalled_until: 0,
            plan: None,
            compiled: None,
            planned: None,
            pins: Pins::default(),
            core: Reconciler::new(holder),
            machines: BTreeMap::new(),
            probed: 0,
            said: 0,
        }
    }

    /// Whether clients reach it.
    pub(crate) fn serves(&self) -> bool {
        self.plan.is_some() && self.applied.index >= self.serves_from
    }

    /// The plan that it has compiled last.
    pub(crate) fn compiled(&self) -> Option<&Plan> {
        self.compiled.as_ref()
    }

    /// The plan that it serves by, if it is that of the index that is applied.
    pub(crate) fn plan_now(&self) -> Option<&Arc<Plan>> {
        self.plan.as_ref().filter(|_| self.planned == Some(self.applied.index))
    }

    /// Whether this node finds an endpoint down.
    pub(crate) fn finds_down(&self, endpoint: SocketAddr) -> bool {
        let mut down = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.standing() == Standing::Down);
        down.any(|(watched, _)| watched.endpoint == endpoint)
    }

    /// Applies entries of the log, those after what it has.
    pub(crate) fn apply(&mut self, entries: &[Proposal], parts: &dyn Parts) {
        for entry in entries {
            let entry = parts.entry(self.holder.node, entry);
            Arc::make_mut(&mut self.applied.state).apply(entry);
            self.applied.index += 1;
        }
    }

    /// One round of everything that the node does beside serving.
    pub(crate) fn turn(
        &mut self,
        now: Moment,
        facts: &NodeFacts,
        silent: &BTreeSet<SocketAddr>,
        parts: &dyn Parts,
    ) -> Said {
        self.follow_state(parts);
        self.flows.turn(now.micros());
        self.probe(now, silent);
        let view = View::of(&self.applied, &self.pins, self.holder);
        self.pins = self.applied.state.pins().clone();
        self.core.handle_view(view.clone(), now.instant());
        // Asked first, as the node does: what a walk needs is there before the walk is said to be complete.
        let walked = self.flows.walked();
        self.core
            .handle_needs(parts.needs(self.flows.take_needs()), now.instant());
        walked
            .into_iter()
            .for_each(|generation| self.core.handle_walked(generation));
        let said = self.core.next_command(now.instant());
        Said {
            pins: parts.pins((self.holder.node, self.holder.incarnation), &view, said),
            others: self.others(now, facts),
        }
    }

    /// A client sends a datagram: gives the endpoint that it is passed to.
    pub(crate) fn receive(&mut self, client: usize, silent: &BTreeSet<SocketAddr>, now: Moment) -> Option<SocketAddr> {
        let down = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.standing() == Standing::Down);
        let down = down.map(|(watched, _)| watched.endpoint).collect();
        self.flows.receive(client, &Found { silent, down }, now.micros())
    }

    /// The index of the state whose plan it serves by.
    pub(crate) fn planned(&self) -> Option<u64> {
        self.planned
    }

    /// What became of what it said of its pins.
    pub(crate) fn answer(&mut self, answer: Answer, now: Moment) {
        self.core.handle_answer(answer, now.instant());
    }

    /// Whether something is under way that takes turns rather than time.
    pub(crate) fn is_busy(&self) -> bool {
        let [needed, held] = [self.core.figures().0, self.core.figures().1];
        self.flows.walked().is_none() || needed != held || self.applied.state.prepared_generation().is_some()
    }

    /// The plan of a state comes with the pins that were committed before it.
    fn follow_state(&mut self, parts: &dyn Parts) {
        if self.planned == Some(self.applied.index) {
            return;
        }
        self.planned = Some(self.applied.index);
        let state = &self.applied.state;
        if state.pins().differ_from(&self.pins) {
            self.flows.set_pins(state.pins().clone());
        }
        let compiled = compile_with(state, self.compiled.as_ref(), TableSize::SMALLEST);
        let plan = parts.serve(self.holder.node, compiled.clone());
        self.compiled = Some(compiled);
        if self.plan.as_deref() != Some(&plan) {
            let plan = Arc::new(plan);
            self.plan = Some(Arc::clone(&plan));
            self.flows.set_pins(state.pins().clone());
            self.flows.adopt(plan);
        }
    }

    fn probe(&mut self, now: Moment, silent: &BTreeSet<SocketAddr>) {
        if now.millis < self.probed + PROBE_MS {
            return;
        }
        self.probed = now.millis;
        let before = std::mem::take(&mut self.machines);
        for watched in self.applied.state.watched() {
            let mut machine = before.get(watched).copied().unwrap_or_default();
            machine.on(!silent.contains(&watched.endpoint), &watched.check);
            self.machines.insert(watched.clone(), machine);
        }
    }

    fn others(&mut self, now: Moment, facts: &NodeFacts) -> Vec<Command> {
        if now.millis < self.said + SAID_MS {
            return Vec::new();
        }
        let Holder { node, incarnation } = self.holder;
        let record = self.applied.state.node(node);
        let is_known = record.is_some_and(|record| record.incarnation == Some(incarnation));
        let is_live = record.is_some_and(|record| record.live);
        let mut others = Vec::new();
        if !is_known || !is_live {
            let facts = facts.clone();
            others.push(Command::NodeUp {
                node,
                incarnation,
                facts,
            });
        }
        let changes = if is_known { self.health_changes() } else { Vec::new() };
        if !changes.is_empty() {
            others.push(Command::ReportHealth {
                node,
                incarnation,
                changes,
            });
        }
        if !others.is_empty() {
            self.said = now.millis;
        }
        others
    }

    fn health_changes(&self) -> Vec<(Watched, Option<Opinion>)> {
        let machines = &self.machines;
        let standing = |watched: &Watched| machines.get(watched).map(|machine| machine.standing());
        let down = machines
            .iter()
            .filter(|(_, machine)| machine.standing() == Standing::Down);
        let opinion = Opinion {
            up: false,
            reason: "it does not answer".to_owned(),
        };
        let down: BTreeMap<Watched, Opinion> = down.map(|(watched, _)| (watched.clone(), opinion.clone())).collect();
        let is_up = |watched: &Watched| standing(watched) == Some(Standing::Up);
        self.applied
            .state
            .health_report(self.holder.node, self.holder.incarnation, &down, is_up)
    }
}

/// Snapshot of a state, and what is read from it.
#[expect(
    clippy::expect_used,
    reason = "a state that does not survive its own snapshot is found out by this"
)]
pub(crate) fn through_snapshot(state: &State) -> State {
    let records: Vec<Vec<u8>> = state.snapshot_records().collect();
    State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot of a state is one")
}

/// How a node finds endpoints when a datagram comes.
struct Found<'a> {
    silent: &'a BTreeSet<SocketAddr>,
    down: BTreeSet<SocketAddr>,
}

impl Endpoints for Found<'_> {
    fn answers(&self, endpoint: SocketAddr) -> bool {
        !self.silent.contains(&endpoint)
    }

    fn avoids(&self, endpoint: SocketAddr) -> bool {
        self.down.contains(&endpoint)
    }
}
