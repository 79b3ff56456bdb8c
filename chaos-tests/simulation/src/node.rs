//! One incarnation of a simulated node: its state, plan, flows, pins and local health status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_dataplane::core::time::Micros;
use guideway_duties::pins::{Answer, Reconciler, View};
use guideway_health::core::machine::{LocalStatus, Machine};
use guideway_maglev::TableSize;
use guideway_plan::Plan;
use guideway_plan::health::{CheckTarget, LocalHealth};
use guideway_plan::node::NodeInfo;
use guideway_plan::pin::{Holder, Pins};
use guideway_state::plan::compile_with;
use guideway_state::state::Applied;
use guideway_state::{Command, Proposal, State};

use crate::flows::{Endpoints, Flows};
use crate::hooks::Hooks;

/// The health probe interval.
const PROBE_MS: u64 = 500;

/// The retry interval for liveness and health reports.
const REPORT_RETRY_MS: u64 = 100;

/// A point in virtual time.
#[derive(Clone, Copy, Debug)]
pub struct SimTime {
    /// Milliseconds since the run began.
    pub millis: u64,
    /// The `Instant` that represents time zero.
    pub origin: Instant,
}

impl SimTime {
    /// The time as an `Instant`, for the reconcilers.
    pub fn instant(self) -> Instant {
        self.origin + Duration::from_millis(self.millis)
    }

    /// The time in the data plane's unit.
    pub fn micros(self) -> Micros {
        Micros(self.millis * 1_000)
    }
}

/// One incarnation of a node.
pub(crate) struct Process {
    pub(crate) holder: Holder,
    pub(crate) applied: Applied,
    pub(crate) flows: Flows,
    /// It serves no clients before it has applied this index.
    pub(crate) serves_from: u64,
    /// When its control plane's stall ends.
    pub(crate) stalled_until: u64,
    plan: Option<Arc<Plan>>,
    /// The previous plan, for incremental compilation.
    compiled: Option<Plan>,
    /// The index that the plan was compiled at.
    planned: Option<u64>,
    pins: Pins,
    core: Reconciler,
    health_states: BTreeMap<CheckTarget, Machine>,
    probed: u64,
    last_report: u64,
}

/// The commands that a node proposes in one tick.
#[derive(Default)]
pub(crate) struct Proposals {
    /// The pin reconciler's command, which awaits a response.
    pub(crate) pins: Option<Command>,
    /// Liveness and health reports, which are repeated until they are applied.
    pub(crate) reports: Vec<Command>,
}

impl Process {
    /// Starts from a persisted state or a snapshot.
    pub(crate) fn start(holder: Holder, applied: Applied, serves_from: u64, hooks: &dyn Hooks) -> Process {
        Process {
            holder,
            applied,
            flows: Flows::new(holder, hooks.detects_stale_flows()),
            serves_from,
            stalled_until: 0,
            plan: None,
            compiled: None,
            planned: None,
            pins: Pins::default(),
            core: Reconciler::new(holder),
            health_states: BTreeMap::new(),
            probed: 0,
            last_report: 0,
        }
    }

    /// Whether it serves clients.
    pub(crate) fn serves(&self) -> bool {
        self.plan.is_some() && self.applied.index >= self.serves_from
    }

    /// The plan that it has compiled last.
    pub(crate) fn compiled(&self) -> Option<&Plan> {
        self.compiled.as_ref()
    }

    /// The installed plan, if it is current for the applied index.
    pub(crate) fn plan_now(&self) -> Option<&Arc<Plan>> {
        self.plan.as_ref().filter(|_| self.planned == Some(self.applied.index))
    }

    /// Whether this node finds an endpoint down.
    pub(crate) fn is_locally_down(&self, endpoint: SocketAddr) -> bool {
        let mut down = self
            .health_states
            .iter()
            .filter(|(_, machine)| machine.status() == LocalStatus::Down);
        down.any(|(watched, _)| watched.endpoint == endpoint)
    }

    /// Applies the next log entries.
    pub(crate) fn apply(&mut self, entries: &[Proposal], hooks: &dyn Hooks) {
        for entry in entries {
            let entry = hooks.entry(self.holder.node, entry);
            Arc::make_mut(&mut self.applied.state).apply(entry);
            self.applied.index += 1;
        }
    }

    /// Runs one tick of the control plane.
    pub(crate) fn tick(
        &mut self,
        now: SimTime,
        facts: &NodeInfo,
        silent: &BTreeSet<SocketAddr>,
        hooks: &dyn Hooks,
    ) -> Proposals {
        self.follow_state(hooks);
        self.flows.tick(now.micros());
        self.probe(now, silent);
        let view = View::of(&self.applied, &self.pins, self.holder);
        self.pins = self.applied.state.pins().clone();
        self.core.handle_view(view.clone(), now.instant());
        // Read this first, as the real node does, so that a scan's pins are reported before its completion.
        let scanned_generation = self.flows.scanned_generation();
        self.core
            .handle_needs(hooks.needs(self.flows.take_pin_changes()), now.instant());
        scanned_generation
            .into_iter()
            .for_each(|generation| self.core.handle_walked(generation));
        let pin_command = self.core.next_command(now.instant());
        Proposals {
            pins: hooks.pins((self.holder.node, self.holder.incarnation), &view, pin_command),
            reports: self.reports(now, facts),
        }
    }

    /// Handles a client's datagram, and returns the endpoint that gets it.
    pub(crate) fn receive(&mut self, client: usize, silent: &BTreeSet<SocketAddr>, now: SimTime) -> Option<SocketAddr> {
        let down = self
            .health_states
            .iter()
            .filter(|(_, machine)| machine.status() == LocalStatus::Down);
        let down = down.map(|(watched, _)| watched.endpoint).collect();
        self.flows.receive(client, &EndpointView { silent, down }, now.micros())
    }

    /// The log index of the installed plan.
    pub(crate) fn planned(&self) -> Option<u64> {
        self.planned
    }

    /// Delivers the result of its pin proposal.
    pub(crate) fn answer(&mut self, answer: Answer, now: SimTime) {
        self.core.handle_answer(answer, now.instant());
    }

    /// Whether it has work that needs more ticks, as opposed to a timer.
    pub(crate) fn is_busy(&self) -> bool {
        let [needed, held] = [self.core.stats().0, self.core.stats().1];
        self.flows.scanned_generation().is_none()
            || needed != held
            || self.applied.state.prepared_generation().is_some()
    }

    /// Installs the current state's plan, together with the pins committed before it.
    fn follow_state(&mut self, hooks: &dyn Hooks) {
        if self.planned == Some(self.applied.index) {
            return;
        }
        self.planned = Some(self.applied.index);
        let state = &self.applied.state;
        if state.pins().differ_from(&self.pins) {
            self.flows.set_pins(state.pins().clone());
        }
        let compiled = compile_with(state, self.compiled.as_ref(), TableSize::SMALLEST);
        let plan = hooks.serve(self.holder.node, compiled.clone());
        self.compiled = Some(compiled);
        if self.plan.as_deref() != Some(&plan) {
            let plan = Arc::new(plan);
            self.plan = Some(Arc::clone(&plan));
            self.flows.set_pins(state.pins().clone());
            self.flows.adopt(plan);
        }
    }

    fn probe(&mut self, now: SimTime, silent: &BTreeSet<SocketAddr>) {
        if now.millis < self.probed + PROBE_MS {
            return;
        }
        self.probed = now.millis;
        let before = std::mem::take(&mut self.health_states);
        for watched in self.applied.state.check_targets() {
            let mut machine = before.get(watched).copied().unwrap_or_default();
            machine.on(!silent.contains(&watched.endpoint), &watched.check);
            self.health_states.insert(watched.clone(), machine);
        }
    }

    fn reports(&mut self, now: SimTime, facts: &NodeInfo) -> Vec<Command> {
        if now.millis < self.last_report + REPORT_RETRY_MS {
            return Vec::new();
        }
        let Holder { node, incarnation } = self.holder;
        let record = self.applied.state.node(node);
        let is_known = record.is_some_and(|record| record.incarnation == Some(incarnation));
        let is_live = record.is_some_and(|record| record.live);
        let mut reports = Vec::new();
        if !is_known || !is_live {
            let facts = facts.clone();
            reports.push(Command::NodeUp {
                node,
                incarnation,
                facts,
            });
        }
        let changes = if is_known { self.health_changes() } else { Vec::new() };
        if !changes.is_empty() {
            reports.push(Command::ReportHealth {
                node,
                incarnation,
                changes,
            });
        }
        if !reports.is_empty() {
            self.last_report = now.millis;
        }
        reports
    }

    fn health_changes(&self) -> Vec<(CheckTarget, Option<LocalHealth>)> {
        let health_states = &self.health_states;
        let standing = |watched: &CheckTarget| health_states.get(watched).map(|machine| machine.status());
        let down = health_states
            .iter()
            .filter(|(_, machine)| machine.status() == LocalStatus::Down);
        let opinion = LocalHealth::new(false, "it does not answer".to_owned());
        let down: BTreeMap<CheckTarget, LocalHealth> =
            down.map(|(watched, _)| (watched.clone(), opinion.clone())).collect();
        let is_up = |watched: &CheckTarget| standing(watched) == Some(LocalStatus::Up);
        self.applied
            .state
            .health_report(self.holder.node, self.holder.incarnation, &down, is_up)
    }
}

/// Round-trips a state through a snapshot.
#[expect(clippy::expect_used, reason = "a snapshot that fails to load must fail the run")]
pub(crate) fn snapshot_round_trip(state: &State) -> State {
    let records: Vec<Vec<u8>> = state.snapshot_records().collect();
    State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a valid snapshot")
}

/// A node's view of endpoint health while it handles a datagram.
struct EndpointView<'a> {
    silent: &'a BTreeSet<SocketAddr>,
    down: BTreeSet<SocketAddr>,
}

impl Endpoints for EndpointView<'_> {
    fn answers(&self, endpoint: SocketAddr) -> bool {
        !self.silent.contains(&endpoint)
    }

    fn avoids(&self, endpoint: SocketAddr) -> bool {
        self.down.contains(&endpoint)
    }
}
