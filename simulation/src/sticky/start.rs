//! One start of a node that keeps clients to endpoints: its tables, its affinity entries and its pins.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_dataplane::core::affinity::{Affinities, Asker, Pools};
use guideway_dataplane::core::desired_pins::Needs;
use guideway_dataplane::core::selection;
use guideway_dataplane::core::time::Micros;
use guideway_duties::pins::{Answer, Reconciler, View};
use guideway_maglev::TableSize;
use guideway_model::pin::{Holder, PinKey, Pins};
use guideway_model::plan::{Pool, compile_with};
use guideway_model::state::Applied;
use guideway_model::{Command, Plan};

use super::LISTENER;
use crate::manifests;
use crate::node::Moment;
use crate::parts::Parts;

/// More entries than there are clients.
const ROOM: usize = 1_000;

/// Entries looked at in one turn after a change of plan.
const WALK: u32 = 5;

pub(super) struct Start {
    pub(super) holder: Holder,
    /// The index that its plan is of.
    index: Option<u64>,
    /// What the next plan is compiled from.
    compiled: Option<Plan>,
    plan: Option<Plan>,
    pools: Pools,
    /// For choices; and those that the core has seen.
    pins: Pins,
    seen: Pins,
    entries: Affinities,
    needs: Needs,
    /// Which entry is looked at next after a change of plan.
    walk: Option<u32>,
    core: Reconciler,
}

impl Start {
    pub(super) fn new(holder: Holder) -> Start {
        Start {
            holder,
            index: None,
            compiled: None,
            plan: None,
            pools: Pools::new(),
            pins: Pins::default(),
            seen: Pins::default(),
            entries: Affinities::new(ROOM),
            needs: Needs::default(),
            walk: None,
            core: Reconciler::new(holder),
        }
    }

    /// One round of everything that it does beside serving; gives what it has to say of its pins.
    pub(super) fn turn(&mut self, applied: &Applied, now: Moment, parts: &dyn Parts) -> Option<Command> {
        self.follow(applied, parts);
        self.entries.expire(now.micros(), ROOM);
        let pins = &self.pins;
        let disputes = |key: &PinKey, endpoint| pins.is_disputed(key, endpoint);
        self.entries.prove(now.micros(), &self.pools, &disputes);
        if let Some(place) = self.walk {
            self.walk = self.entries.walk(place, WALK, &self.pools, &disputes);
        }
        self.pass_on();
        let view = View::of(applied, &self.seen, self.holder);
        self.seen = applied.state.pins().clone();
        self.core.handle_view(view, now.instant());
        let mut changes = Vec::new();
        self.needs.take_changes(usize::MAX, &mut changes);
        self.core.handle_needs(parts.needs(changes), now.instant());
        if let Some(plan) = self.plan.as_ref().filter(|_| self.walk.is_none()) {
            self.core.handle_walked(plan.prepared.unwrap_or(plan.generation));
        }
        self.core.next_command(now.instant())
    }

    /// What became of what it has said.
    pub(super) fn answer(&mut self, answer: Answer, now: Moment) {
        self.core.handle_answer(answer, now.instant());
    }

    /// A client opens a session, which is over at once; gives its endpoint.
    pub(super) fn visit(&mut self, client: usize, now: Micros) -> Option<SocketAddr> {
        let pool = Arc::clone(self.pools.values().next()?);
        let flow = pool.flow_key(LISTENER, manifests::client(client));
        let hash = flow.hash(self.plan.as_ref()?.seed);
        let key = pool.pin_key(flow);
        let asker = Asker {
            pool: &pool,
            key,
            hash,
            choice_hash: hash,
            pinned: self.pins.get(&key),
        };
        let taken = self
            .entries
            .take(asker, now, &|key, endpoint| self.pins.is_disputed(key, endpoint))
            .ok()?;
        let endpoint = selection::address(&pool, taken.choice.entry)?;
        if let Some(place) = taken.place {
            self.entries.settle(place, endpoint, false, now);
            self.entries.release(place, now);
        }
        self.pass_on();
        Some(endpoint)
    }

    /// Entries, and pins that they need.
    pub(super) fn figures(&self) -> [usize; 2] {
        [self.entries.len(), self.needs.len()]
    }

    fn follow(&mut self, applied: &Applied, parts: &dyn Parts) {
        if self.index == Some(applied.index) {
            return;
        }
        self.index = Some(applied.index);
        self.pins = applied.state.pins().clone();
        let compiled = compile_with(&applied.state, self.compiled.as_ref(), TableSize::SMALLEST);
        let plan = parts.serve(self.holder.node, compiled.clone());
        self.compiled = Some(compiled);
        if self.plan.as_ref() != Some(&plan) {
            self.pools = pools(&plan);
            self.plan = Some(plan);
            self.walk = Some(0);
        }
    }

    fn pass_on(&mut self) {
        for change in self.entries.moves.drain(..) {
            self.needs.change(change);
        }
    }
}

fn pools(plan: &Plan) -> Pools {
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    let pools = routes.map(|route| Arc::clone(&route.pool));
    pools.map(|pool: Arc<Pool>| (pool.number, pool)).collect()
}
