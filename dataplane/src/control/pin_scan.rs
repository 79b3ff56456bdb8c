//! Scans active sessions after a plan change, for the pins that they need.
//!
//! Workers scan their flows as soon as they apply the plan. Affinity entries are scanned here, and only after all
//! workers have applied it, so that the scan sees every entry created under an older plan.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use guideway_model::Plan;

use crate::control::Control;
use crate::core::affinity::Pools;
use crate::state::affinity;

/// Slices of affinity entries scanned per iteration of the control loop.
const SLICES: usize = 16;

#[derive(Debug)]
pub(crate) struct Walk {
    /// The prepared generation, or the active one while none is prepared.
    generation: u64,
    /// The cursor in the affinity entries; `None` when done.
    entries: Option<affinity::Walk>,
}

impl Control {
    /// Starts the scan for a plan that all workers run, replacing any earlier scan.
    pub(super) fn begin_walk(&mut self, before: Option<&Plan>, plan: &Plan) {
        let old = before.map(|before| pools(before, Some(plan))).unwrap_or_default();
        let new = pools(plan, before);
        self.entries_walked &= same(&old, &new);
        if old.keys().eq(new.keys()) {
            self.pools.extend(new);
        } else {
            self.pools = pools(plan, None);
        }
        self.walk = Some(Walk {
            generation: plan.prepared.unwrap_or(plan.generation),
            entries: (!self.entries_walked).then(affinity::Walk::default),
        });
    }

    /// Whether affinity entries remain to be scanned.
    pub(super) fn walks(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.entries.is_some())
    }

    pub(super) fn go_on_walking(&mut self) {
        let Some(walk) = &mut self.walk else { return };
        for _ in 0..SLICES {
            let Some(from) = walk.entries else { break };
            walk.entries = affinity::walk(&self.shared, &self.pools, from);
        }
        self.entries_walked |= walk.entries.is_none();
        let seats = &self.shared.seats;
        let done = walk.entries.is_none() && seats.iter().all(|seat| seat.plans_walked() == self.plans_sent);
        if !done {
            return;
        }
        let generation = walk.generation;
        self.walk = None;
        let walked = &self.shared.walked;
        let told = self
            .shared
            .inbox
            .unless_planned(|| walked.store(generation, Ordering::Release));
        if told {
            self.observer.walked(generation);
        }
    }
}

/// The pools of the listeners that a plan does not share with `other`, by pool number.
fn pools(plan: &Plan, other: Option<&Plan>) -> Pools {
    let routes = plan.unshared(other).flat_map(|listener| listener.service.routes());
    routes
        .map(|route| (route.pool.number, Arc::clone(&route.pool)))
        .collect()
}

fn same(one: &Pools, other: &Pools) -> bool {
    let pairs = || one.values().zip(other.values());
    one.len() == other.len() && pairs().all(|(one, other)| Arc::ptr_eq(one, other))
}
