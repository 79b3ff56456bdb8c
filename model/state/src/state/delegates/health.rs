//! Delegates to [`Health`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;

use crate::outcome::Refusal;
use crate::state::health::{Context, Health};
use crate::state::reconcile::Events;
use crate::state::{State, Verdict};

impl State {
    /// Maximum changes per health report; a larger report is refused.
    pub(crate) const HEALTH_CHANGES: usize = Health::MAX_CHANGES;

    /// All distinct health-check targets.
    pub fn check_targets(&self) -> impl Iterator<Item = &CheckTarget> {
        self.health.targets()
    }

    /// Whether both states have the same health-check targets. O(1), with possible false negatives.
    pub fn watches_same(&self, other: &State) -> bool {
        self.health.has_targets_of(&other.health)
    }

    /// Each route that has health checks, with its targets.
    pub fn watching_routes(&self) -> impl Iterator<Item = (&ObjectKey, &BTreeSet<CheckTarget>)> {
        self.health.targets_by_route()
    }

    /// The routes that use a health-check target.
    pub fn routes_of_target<'a>(&'a self, watched: &'a CheckTarget) -> impl Iterator<Item = &'a ObjectKey> {
        self.health.routes_of(watched)
    }

    /// The namespace whose share of the probes and reports a target uses.
    pub fn namespace_of_target<'a>(&'a self, watched: &'a CheckTarget) -> &'a str {
        self.health.namespace_of(watched)
    }

    /// The cluster's status of a target; `None` if it is up, with no votes or history.
    pub fn verdict(&self, watched: &CheckTarget) -> Option<&Verdict> {
        self.health.verdict(watched)
    }

    /// All recorded health statuses, ordered by endpoint.
    pub fn verdicts(&self) -> impl Iterator<Item = (&CheckTarget, &Verdict)> {
        self.health.verdicts().iter()
    }

    /// Whether the cluster has marked a target down.
    pub fn is_down(&self, watched: &CheckTarget) -> bool {
        self.health.is_down(watched)
    }

    /// Whether both states have the same health statuses and targets. O(1), with possible false negatives.
    pub fn has_health_of(&self, other: &State) -> bool {
        self.watches_same(other) && self.health.verdicts().ptr_eq(other.health.verdicts())
    }

    /// The vote changes that an incarnation must report, at most `State::HEALTH_CHANGES`. `down` lists the targets
    /// that are down locally or have an agent weight, and `is_up` tests the others.
    ///
    /// An up vote for a target that is already up is implicit, so a healthy cluster writes nothing to the log.
    pub fn health_report(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        down: &BTreeMap<CheckTarget, LocalHealth>,
        is_up: impl Fn(&CheckTarget) -> bool,
    ) -> Vec<(CheckTarget, Option<LocalHealth>)> {
        self.health.pending_votes(node, incarnation, down, is_up)
    }

    /// Applies a node's votes. Unknown targets are ignored, so the configuration bounds the state's size.
    pub(in crate::state) fn report_health(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(CheckTarget, Option<LocalHealth>)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        self.check_incarnation(node, incarnation)?;
        if changes.len() > State::HEALTH_CHANGES {
            return Err(Refusal::TooMany {
                what: "changes in one report of health".to_owned(),
                limit: State::HEALTH_CHANGES as u64,
            });
        }
        self.update_health(|health, cx| health.record_votes(cx, node, incarnation, changes, events));
        Ok(())
    }

    /// A copy in which these targets have the opposite status, for the plan of a node without a leader. No command may be applied to it.
    #[must_use]
    pub fn with_opposite_health(&self, targets: &BTreeSet<CheckTarget>) -> State {
        let (mut state, mut routes) = (self.clone(), BTreeSet::new());
        for watched in targets {
            state.health.overrule(watched, !self.is_down(watched));
            routes.extend(self.health.routes_of(watched));
        }
        for route in routes {
            if let Some(desired) = state.desired_pool_of(route) {
                state.update_pools(|pools, cx| pools.force_health(cx, route, &desired));
            }
        }
        state
    }

    /// The next health timer.
    pub(in crate::state) fn next_health(&self) -> Option<UnixMillis> {
        self.health
            .next_timer()
            .into_iter()
            .chain(self.pools.next_timer())
            .min()
    }

    /// Runs the health timers that are due by `before`.
    pub(in crate::state) fn expire_health(&mut self, before: UnixMillis, events: &mut Events) {
        self.update_health(|health, cx| health.expire(cx, before, events));
        events.damped.extend(self.pools.due_by(before).cloned());
    }

    /// The health-check targets of a route.
    pub fn check_targets_of(&self, route: &ObjectKey) -> Arc<BTreeSet<CheckTarget>> {
        self.health.check_targets_of(route)
    }

    fn update_health(&mut self, update: impl FnOnce(&mut Health, &mut Context<'_>)) {
        let mut cx = Context {
            now: self.time,
            level: self.level,
            nodes: &self.nodes,
            log: &mut self.events,
        };
        update(&mut self.health, &mut cx);
    }
}
