//! Scans active sessions after a plan change, for the pins that they need.
//!
//! Workers scan their flows as soon as they apply the plan. Affinity entries are scanned here, and only after all
//! workers have applied it, so that the scan sees every entry created under an older plan.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use guideway_plan::Plan;

use crate::control::Control;
use crate::core::affinity::Pools;
use crate::state::affinity;

/// Slices of affinity entries scanned per iteration of the control loop.
const SLICES: usize = 16;

#[derive(Debug)]
pub(crate) struct Scan {
    /// The prepared generation, or the active one while none is prepared.
    generation: u64,
    /// The cursor in the affinity entries; `None` when done.
    entries: Option<affinity::Scan>,
}

impl Control {
    /// Starts the scan for a plan that all workers run, replacing any earlier scan.
    pub(super) fn start_scan(&mut self, before: Option<&Plan>, plan: &Plan) {
        let old = before.map(|before| pools(before, Some(plan))).unwrap_or_default();
        let new = pools(plan, before);
        self.entries_scanned &= same(&old, &new);
        self.scan = Some(Scan {
            generation: plan.prepared.unwrap_or(plan.generation),
            entries: (!self.entries_scanned).then(affinity::Scan::default),
        });
    }

    /// Whether affinity entries remain to be scanned.
    pub(super) fn has_scan_work(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.entries.is_some())
    }

    pub(super) fn advance_scan(&mut self) {
        let Some(scan) = &mut self.scan else { return };
        for _ in 0..SLICES {
            let Some(from) = scan.entries else { break };
            scan.entries = affinity::scan(&self.shared, from);
        }
        self.entries_scanned |= scan.entries.is_none();
        let workers = &self.shared.workers;
        let done = scan.entries.is_none() && workers.iter().all(|worker| worker.plans_scanned() == self.plans_sent);
        if !done {
            return;
        }
        let generation = scan.generation;
        self.scan = None;
        let walked = &self.shared.walked;
        let published = self
            .shared
            .inbox
            .unless_planned(|| walked.store(generation, Ordering::Release));
        if published {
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
