//! One node incarnation in the affinity simulation: its tables, affinity entries and pins.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_dataplane::core::affinity::{Affinities, Lookup, Pools};
use guideway_dataplane::core::desired_pins::Needs;
use guideway_dataplane::core::time::Micros;
use guideway_duties::pins::{Answer, Reconciler, View};
use guideway_maglev::TableSize;
use guideway_plan::Plan;
use guideway_plan::pin::{Holder, Pins};
use guideway_plan::plan::{Choice, Pool, Why};
use guideway_state::Command;
use guideway_state::plan::compile_with;
use guideway_state::state::Applied;

use super::LISTENER;
use crate::hooks::Hooks;
use crate::manifests;
use crate::node::SimTime;

/// The affinity table's capacity, which exceeds the number of clients.
const CAPACITY: usize = 1_000;

/// Entries to scan per tick after a plan change.
const SCAN_BATCH: u32 = 5;

pub(super) struct Process {
    pub(super) holder: Holder,
    /// The log index of its plan.
    index: Option<u64>,
    /// The previous plan, for incremental compilation.
    compiled: Option<Plan>,
    plan: Option<Plan>,
    /// The pins for endpoint selection. `seen` has those that the reconciler last saw.
    pins: Pins,
    seen: Pins,
    /// The affinity table of the data path in use, and that of the other mode.
    entries: Affinities,
    dormant: Affinities,
    needs: Needs,
    /// The scan cursor after a plan change.
    walk: Option<u32>,
    core: Reconciler,
    /// The position of its round robin.
    turn: usize,
}

impl Process {
    pub(super) fn new(holder: Holder) -> Process {
        Process {
            holder,
            index: None,
            compiled: None,
            plan: None,
            pins: Pins::default(),
            seen: Pins::default(),
            entries: Affinities::new(CAPACITY),
            dormant: Affinities::new(CAPACITY),
            needs: Needs::default(),
            walk: None,
            turn: 0,
            core: Reconciler::new(holder),
        }
    }

    /// Runs one tick of the control plane, and returns the pin command to propose.
    pub(super) fn tick(&mut self, applied: &Applied, now: SimTime, hooks: &dyn Hooks) -> Option<Command> {
        self.follow(applied, hooks);
        self.entries.expire(now.micros(), CAPACITY);
        self.dormant.expire(now.micros(), CAPACITY);
        if let Some(slot) = self.walk {
            let dormant = self.dormant.scan(slot, SCAN_BATCH, &self.pins);
            self.walk = self.entries.scan(slot, SCAN_BATCH, &self.pins).or(dormant);
        }
        self.flush_pin_changes();
        let view = View::of(applied, &self.seen, self.holder);
        self.seen = applied.state.pins().clone();
        self.core.handle_view(view, now.instant());
        let mut changes = Vec::new();
        self.needs.take_changes(usize::MAX, &mut changes);
        self.core.handle_needs(hooks.needs(changes), now.instant());
        let replacements = (self.dormant.replacements.drain(..)).chain(self.entries.replacements.drain(..));
        self.core
            .handle_replacements(Vec::from_iter(replacements), now.instant());
        if let Some(plan) = self.plan.as_ref().filter(|_| self.walk.is_none()) {
            self.core.handle_walked(plan.prepared.unwrap_or(plan.generation));
        }
        self.core.next_command(now.instant())
    }

    /// Changes between proxying and forwarding. Each data path keeps its entries.
    pub(super) fn change_mode(&mut self) {
        std::mem::swap(&mut self.entries, &mut self.dormant);
    }

    /// Delivers the result of its pin proposal.
    pub(super) fn answer(&mut self, answer: Answer, now: SimTime) {
        self.core.handle_answer(answer, now.instant());
    }

    /// Opens and immediately closes a client session, which is redispatched from the endpoints that are `failing`. Returns its
    /// endpoint.
    pub(super) fn open_session(
        &mut self,
        client: usize,
        now: Micros,
        failing: &BTreeSet<SocketAddr>,
    ) -> Option<SocketAddr> {
        let pool = Arc::clone(self.entries.pools.values().next()?);
        let flow = pool.flow_key(LISTENER, manifests::client(client));
        let hash = flow.hash(self.plan.as_ref()?.seed);
        let key = pool.pin_key(flow);
        let lookup = Lookup { pool: &pool, key, hash };
        self.turn += 1;
        let select = |choice| match pool.ready().nth(self.turn % pool.ready().count().max(1)) {
            Some(entry) if pool.balancing.why().is_some() => Choice {
                entry,
                why: Why::RoundRobin,
            },
            _ => choice,
        };
        let (choice, slot) = self.entries.acquire(lookup, now, &self.pins, select).ok()?;
        let first = pool.address(choice.entry)?;
        let others = pool.table.candidates(hash).filter(|entry| pool.is_ready(*entry));
        let mut tried = [first]
            .into_iter()
            .chain(others.filter_map(|entry| pool.address(entry)));
        let endpoint = tried.find(|endpoint| !failing.contains(endpoint));
        if let Some(slot) = slot {
            self.entries
                .redispatch(slot, [first, endpoint.unwrap_or(first)], &self.pins);
            self.entries.release(slot, now);
        }
        self.flush_pin_changes();
        endpoint
    }

    /// The number of affinity entries and of desired pins.
    pub(super) fn counts(&self) -> [usize; 2] {
        [self.entries.len(), self.needs.len()]
    }

    fn follow(&mut self, applied: &Applied, hooks: &dyn Hooks) {
        if self.index == Some(applied.index) {
            return;
        }
        self.index = Some(applied.index);
        self.follow_pins(applied.state.pins());
        let compiled = compile_with(&applied.state, self.compiled.as_ref(), TableSize::SMALLEST);
        let plan = hooks.serve(self.holder.node, compiled.clone());
        self.compiled = Some(compiled);
        if self.plan.as_ref() != Some(&plan) {
            self.entries.pools = Arc::new(pools(&plan));
            self.dormant.pools = Arc::clone(&self.entries.pools);
            self.plan = Some(plan);
            self.walk = Some(0);
        }
    }

    fn follow_pins(&mut self, pins: &Pins) {
        let before = std::mem::replace(&mut self.pins, pins.clone());
        let (pools, Some(plan)) = (Arc::clone(&self.entries.pools), &self.plan) else {
            return;
        };
        for key in pins.differing(&before) {
            if let Some(pool) = pools.get(&key.pool) {
                let hash = key.flow.hash(plan.seed);
                self.entries.follow_pin(Lookup { pool, key, hash }, pins);
                self.dormant.follow_pin(Lookup { pool, key, hash }, pins);
            }
        }
    }

    fn flush_pin_changes(&mut self) {
        for change in self.dormant.moves.drain(..).chain(self.entries.moves.drain(..)) {
            self.needs.change(change);
        }
        for replacement in self.dormant.replacements.iter().chain(&self.entries.replacements) {
            self.needs.prefer(replacement);
        }
    }
}

fn pools(plan: &Plan) -> Pools {
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    let pools = routes.map(|route| Arc::clone(&route.pool));
    pools.map(|pool: Arc<Pool>| (pool.number, pool)).collect()
}
