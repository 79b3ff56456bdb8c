//! Derives the cluster's endpoint health status from the nodes' votes.
//!
//! ```text
//!                 a strict majority of live nodes votes down
//!        up ──────────────────────────────────────────────────▶ down
//!         ▲                                                      │
//!         └── a strict majority votes up, and the wait is over ──┘
//! ```
//!
//! Without a majority the status is unchanged. Only live incarnations vote. Losing a node removes its votes but changes
//! no status at once: the rest are recounted after `RECOUNT_DELAY_MS`, in case the loss is transient. A node that is marked
//! down may still report, and its votes count once it is live again.
//!
//! Votes also carry the weight that an endpoint's agent asks for. The cluster's weight is their median. A vote can also say that
//! the server is full, which only makes a problem.
//!
//! Flap damping: each time an endpoint goes down soon after coming up, its hold-down time doubles. So a flapping
//! endpoint is mostly down, and tables change rarely. An endpoint is not held down while one of its routes has no other that is up.
//!
//! The endpoints of a Backend with `singleWriter` have no panic mode to fall back on, and `writers.rs` has their rules.

mod verdict;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::desired::DesiredPool;
use guideway_compiler::record::PoolRecord;
use guideway_plan::fair;
use guideway_plan::health::LocalHealth;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::level;
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::{CheckTarget, Probe};
use guideway_status::edges::Edges;
use imbl::{OrdMap, OrdSet};

use super::Happening;
use super::events::EventRing;
use super::quotas::charged_namespace;
use super::reconcile::Events;

use self::verdict::is_implicit;
pub use self::verdict::{FirstCheck, Verdict, Vote};

/// The delay between a node loss and the recount of votes.
const RECOUNT_DELAY_MS: u64 = 5_000;

/// The replicated health state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Health {
    /// The status of each target that is not in the default state.
    verdicts: OrdMap<CheckTarget, Verdict>,
    /// When votes are counted again because nodes were lost.
    recount: Option<UnixMillis>,
    /// The routes that use each target. Derived from the objects.
    routes: Edges<CheckTarget, ObjectKey>,
    /// The targets of each route.
    watched: OrdMap<ObjectKey, Arc<BTreeSet<CheckTarget>>>,
    /// Targets in hold-down, by release time. Derived from `verdicts`.
    rising: OrdSet<(UnixMillis, CheckTarget)>,
    /// The routes whose checks elect a writer. Derived from the objects, and empty below level 10.
    writer_routes: OrdSet<ObjectKey>,
}

/// The other parts of the state that a change of [`Health`] reads or writes.
pub(super) struct Context<'a> {
    pub(super) now: UnixMillis,
    pub(super) level: u32,
    pub(super) nodes: &'a OrdMap<NodeId, NodeRecord>,
    pub(super) log: &'a mut EventRing,
}

impl Health {
    /// Maximum vote changes per report.
    pub(super) const MAX_CHANGES: usize = 512;

    /// All distinct targets.
    pub(super) fn targets(&self) -> impl Iterator<Item = &CheckTarget> {
        let mut last = None;
        let all = self.routes.iter().map(|(watched, _)| watched);
        all.filter(move |watched| last.replace(*watched) != Some(*watched))
    }

    /// O(1), with possible false negatives.
    pub(super) fn has_targets_of(&self, other: &Health) -> bool {
        self.routes.is_same(&other.routes)
    }

    pub(super) fn targets_by_route(&self) -> impl Iterator<Item = (&ObjectKey, &BTreeSet<CheckTarget>)> {
        self.watched.iter().map(|(route, watched)| (route, &**watched))
    }

    pub(super) fn routes_of<'a>(&'a self, watched: &'a CheckTarget) -> impl Iterator<Item = &'a ObjectKey> {
        self.routes.of(watched)
    }

    pub(super) fn namespace_of<'a>(&'a self, watched: &'a CheckTarget) -> &'a str {
        charged_namespace(self.routes_of(watched).map(|route| route.namespace.as_str()))
    }

    pub(super) fn verdicts(&self) -> &OrdMap<CheckTarget, Verdict> {
        &self.verdicts
    }

    /// The time of the scheduled recount, if any.
    pub(super) fn recount(&self) -> Option<UnixMillis> {
        self.recount
    }

    /// The earlier of the recount and the next end of a hold-down.
    pub(super) fn next_timer(&self) -> Option<UnixMillis> {
        let rises = self.rising.get_min().map(|(rises, _)| *rises);
        rises.into_iter().chain(self.recount).min()
    }

    #[cfg(test)]
    pub(super) fn hold_down_count(&self) -> usize {
        self.rising.len()
    }

    pub(super) fn verdict(&self, watched: &CheckTarget) -> Option<&Verdict> {
        self.verdicts.get(watched)
    }

    pub(super) fn is_down(&self, watched: &CheckTarget) -> bool {
        self.verdict(watched).is_some_and(|verdict| verdict.down)
    }

    /// Whether a target has had no result since it was added with `initialState: Down`.
    pub(super) fn is_pending(&self, watched: &CheckTarget) -> bool {
        self.verdict(watched)
            .is_some_and(|verdict| verdict.first_check == Some(FirstCheck::Pending))
    }

    /// Whether no target of a route is up.
    pub(super) fn is_all_down(&self, route: &ObjectKey) -> bool {
        self.check_targets_of(route).iter().all(|watched| self.is_down(watched))
    }

    pub(super) fn agent_weight(&self, watched: &CheckTarget) -> Option<u16> {
        self.verdict(watched)?.weight_percent
    }

    pub(super) fn check_targets_of(&self, route: &ObjectKey) -> Arc<BTreeSet<CheckTarget>> {
        self.watched.get(route).cloned().unwrap_or_default()
    }

    pub(super) fn pending_votes(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        down: &BTreeMap<CheckTarget, LocalHealth>,
        is_up: impl Fn(&CheckTarget) -> bool,
    ) -> Vec<(CheckTarget, Option<LocalHealth>)> {
        let finds = |watched: &CheckTarget| {
            let found = down.get(watched).map(|opinion| LocalHealth {
                unreachable: opinion.unreachable && self.elects_writer(watched),
                ..opinion.clone()
            });
            found.or_else(|| is_up(watched).then(|| LocalHealth::new(true, String::new())))
        };
        let content = |opinion: &LocalHealth| {
            let status = (opinion.up, opinion.undecided, opinion.unreachable);
            (status, opinion.weight_percent, opinion.full.is_some())
        };
        let known = down.keys().filter(|watched| self.routes.first(watched).is_some());
        let concerned: BTreeSet<&CheckTarget> = known.chain(self.verdicts.keys()).collect();
        let differing = concerned.into_iter().filter_map(|watched| {
            let verdict = self.verdict(watched);
            let vote = verdict.and_then(|verdict| verdict.votes.get(&node));
            let recorded = vote
                .filter(|vote| vote.incarnation == incarnation)
                .map(|vote| content(&vote.opinion));
            let is_explicit = verdict.is_some_and(|verdict| self.records_up_votes(watched, verdict));
            let found = finds(watched).filter(|opinion| is_explicit || !is_implicit(opinion));
            let same = recorded == found.as_ref().map(content);
            (!same).then_some((watched, found))
        });
        let differing = fair::interleave(differing, |(watched, _)| self.namespace_of(watched)).into_iter();
        let first = differing.take(Health::MAX_CHANGES);
        first.map(|(watched, found)| (watched.clone(), found)).collect()
    }

    pub(super) fn record_votes(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(CheckTarget, Option<LocalHealth>)>,
        events: &mut Events,
    ) {
        let mut siblings = BTreeSet::new();
        for (watched, opinion) in changes {
            if self.routes.first(&watched).is_none() {
                continue;
            }
            let mut verdict = self.verdict(&watched).cloned().unwrap_or_default();
            match opinion {
                Some(opinion) if is_implicit(&opinion) && !self.records_up_votes(&watched, &verdict) => {
                    verdict.votes.remove(&node)
                }
                Some(opinion) => verdict.votes.insert(
                    node,
                    Vote {
                        incarnation,
                        opinion: opinion.bounded(),
                        since: cx.now,
                    },
                ),
                None => verdict.votes.remove(&node),
            };
            if self.elects_writer(&watched) {
                siblings.extend(self.siblings(&watched).cloned());
                self.store(&watched, verdict);
            } else {
                self.count_votes(cx, &watched, verdict, events);
            }
        }
        self.count_again(cx, siblings, events);
    }

    fn count_again(&mut self, cx: &mut Context<'_>, targets: BTreeSet<CheckTarget>, events: &mut Events) {
        for watched in targets {
            if let Some(verdict) = self.verdict(&watched).cloned() {
                self.count_votes(cx, &watched, verdict, events);
            }
        }
    }

    /// Sets a target's status without a vote.
    pub(super) fn overrule(&mut self, watched: &CheckTarget, down: bool) {
        let verdict = self.verdict(watched).cloned().unwrap_or_default();
        self.store(watched, Verdict { down, ..verdict });
    }

    /// Counts a target's votes and stores the resulting status.
    fn count_votes(&mut self, cx: &mut Context<'_>, watched: &CheckTarget, mut verdict: Verdict, events: &mut Events) {
        if let Some(before) = self.verdict(watched).and_then(|before| before.rises) {
            self.rising.remove(&(before, watched.clone()));
        }
        let (down, first_check) = (verdict.down, verdict.first_check);
        verdict.rises = None;
        if self.elects_writer(watched) {
            self.count_writer_votes(cx, watched, &mut verdict);
        } else {
            let is_needed =
                || cx.level >= level::SAFE_CHECKS && self.routes_of(watched).any(|route| self.is_all_down(route));
            match cx.majority(&verdict, down) {
                Some(reason) if !down => verdict.mark_down(cx.now, reason),
                Some(_) if verdict.hold_down_end() <= cx.now || is_needed() => verdict.mark_up(cx.now),
                Some(_) => verdict.rises = Some(verdict.hold_down_end()),
                None if cx.level >= level::SAFE_CHECKS && first_check.is_some() => {
                    if let Some(reason) = cx.majority(&verdict, false) {
                        (verdict.reason, verdict.first_check) = (reason, None);
                    }
                }
                None => {}
            }
        }
        if verdict.first_check != first_check {
            events.health.insert(watched.clone());
        }
        if verdict.down != down {
            events.health.insert(watched.clone());
            let namespace = self.namespace_of(watched).to_owned();
            cx.log.push_for(namespace, cx.now, Happening::health(watched, &verdict));
        }
        let weight_percent = cx.median_weight(&verdict);
        if weight_percent != verdict.weight_percent {
            verdict.weight_percent = weight_percent;
            events.health.insert(watched.clone());
        }
        if let Some(rises) = verdict.rises {
            self.rising.insert((rises, watched.clone()));
        }
        let has_failed = verdict.down && !down;
        self.store(watched, verdict);
        if has_failed && cx.level >= level::SAFE_CHECKS {
            let held = self.rising.iter().map(|(_, held)| held);
            let is_needed = |held: &&CheckTarget| self.routes_of(held).any(|route| self.is_all_down(route));
            self.count_again(cx, held.filter(is_needed).cloned().collect(), events);
        }
    }

    /// Stores a status, or removes it if it is the default.
    fn store(&mut self, watched: &CheckTarget, verdict: Verdict) {
        if verdict == Verdict::default() {
            self.verdicts.remove(watched);
        } else {
            self.verdicts.insert(watched.clone(), verdict);
        }
    }

    /// Drops the votes of a lost, removed or restarted node.
    pub(super) fn forget_votes(&mut self, node: NodeId, now: UnixMillis) {
        let voted = self.verdicts.iter();
        let voted = voted.filter(|(_, verdict)| verdict.votes.contains_key(&node));
        let voted: Vec<CheckTarget> = voted.map(|(watched, _)| watched.clone()).collect();
        for watched in voted {
            let Some(mut verdict) = self.verdict(&watched).cloned() else {
                continue;
            };
            verdict.votes.remove(&node);
            self.store(&watched, verdict);
        }
        self.recount_votes(now);
    }

    /// Schedules a recount after the set of live nodes has changed.
    pub(super) fn recount_votes(&mut self, now: UnixMillis) {
        if !self.verdicts.is_empty() {
            self.recount = Some(after(now, RECOUNT_DELAY_MS));
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, before: UnixMillis, events: &mut Events) {
        let mut due: BTreeSet<CheckTarget> = BTreeSet::new();
        if self.recount.is_some_and(|recount| recount <= before) {
            self.recount = None;
            due.extend(self.verdicts.keys().cloned());
        }
        let rising = self.rising.iter().take_while(|(rises, _)| *rises <= before);
        due.extend(rising.map(|(_, watched)| watched.clone()));
        self.count_again(cx, due, events);
    }

    /// Like [`Health::watch`], and marks the new endpoints of checks with `initialState: Down` down.
    pub(super) fn watch_new(
        &mut self,
        route: &ObjectKey,
        watched: BTreeSet<CheckTarget>,
        (now, level): (UnixMillis, u32),
        is_new: impl Fn(SocketAddr) -> bool,
    ) {
        for new in watched.iter().filter(|new| new.check.options.starts_down) {
            if self.routes.first(new).is_none() && is_new(new.endpoint) {
                let verdict = match level >= level::SAFE_CHECKS {
                    true => Verdict::unchecked(now),
                    false => Verdict::initially_down(now),
                };
                self.verdicts.insert(new.clone(), verdict);
            }
        }
        self.watch(route, watched);
    }

    /// Sets a route's health-check targets, and removes the status of targets that are no longer used.
    pub(super) fn watch(&mut self, route: &ObjectKey, watched: BTreeSet<CheckTarget>) {
        let before = self.watched.get(route).cloned().unwrap_or_default();
        if *before == watched {
            return;
        }
        let down = self.down_before(before.difference(&watched));
        for new in watched.difference(&before) {
            let is_asked = self.routes.first(new).is_some();
            // A passive-only check gets no votes, so it could never come up again.
            let can_rise = new.check.probe != Probe::Sessions;
            if let Some(verdict) = down.get(&new.endpoint).filter(|_| can_rise && !is_asked) {
                self.verdicts.insert(new.clone(), verdict.clone());
            }
            self.routes.insert(new.clone(), route.clone());
        }
        for old in before.difference(&watched) {
            self.routes.remove(old.clone(), route.clone());
            if self.routes.first(old).is_none()
                && let Some(Verdict { rises: Some(rises), .. }) = self.verdicts.remove(old)
            {
                self.rising.remove(&(rises, old.clone()));
            }
        }
        if watched.is_empty() {
            self.watched.remove(route);
        } else {
            self.watched.insert(route.clone(), Arc::new(watched));
        }
    }

    /// The endpoints that were down under a route's removed checks. A replacement check inherits that status without
    /// votes, so the endpoint gets no sessions until it passes.
    fn down_before<'a>(&self, old: impl Iterator<Item = &'a CheckTarget>) -> BTreeMap<SocketAddr, Verdict> {
        let verdicts = old.filter_map(|old| Some((old.endpoint, self.verdict(old)?)));
        let down = verdicts.filter(|(_, verdict)| verdict.down);
        let down = down.map(|(endpoint, verdict)| {
            let verdict = Verdict {
                down: true,
                since: verdict.since,
                reason: verdict.reason.clone(),
                first_check: verdict.first_check,
                ..Verdict::default()
            };
            (endpoint, verdict)
        });
        down.collect()
    }

    /// A route's endpoints that are down under all of its checks. A draining endpoint counts only if it is in `lost`,
    /// since its flows stay while no other is up.
    pub(super) fn down_of(
        &self,
        route: &ObjectKey,
        desired: &DesiredPool,
        lost: &BTreeSet<CheckTarget>,
    ) -> Arc<[SocketAddr]> {
        let watched = self.check_targets_of(route);
        let keeps_sessions = |watched: &CheckTarget| {
            desired.draining.binary_search(&watched.endpoint).is_ok() && !lost.contains(watched)
        };
        let is_down = |watched: &CheckTarget| self.is_down(watched) && !keeps_sessions(watched);
        let (down, up): (Vec<_>, Vec<_>) = watched.iter().partition(|watched| is_down(watched));
        let up: BTreeSet<SocketAddr> = up.into_iter().map(|watched| watched.endpoint).collect();
        let down: BTreeSet<SocketAddr> = down.into_iter().map(|watched| watched.endpoint).collect();
        down.difference(&up).copied().collect()
    }

    /// Restores the health state from a snapshot.
    pub(super) fn restore(&mut self, verdicts: OrdMap<CheckTarget, Verdict>, recount: Option<UnixMillis>) {
        let rising = verdicts.iter();
        let rising = rising.filter_map(|(watched, verdict)| Some((verdict.rises?, watched.clone())));
        self.rising = rising.collect();
        self.verdicts = verdicts;
        self.recount = recount;
    }

    /// Records a pool's DOWN endpoints, given its exclusions.
    pub(super) fn record_down(
        &self,
        route: &ObjectKey,
        record: &mut PoolRecord,
        desired: &DesiredPool,
        excluded: &BTreeSet<CheckTarget>,
    ) {
        let lost = desired.lost(excluded, |watched| self.is_down(watched));
        record.health.down = self.down_of(route, desired, &lost);
        record.health.closing = desired.closing(&lost);
    }
}

impl Context<'_> {
    /// The median of the live nodes' agent weights; `None` for 100%. A node without one counts for the current weight, so the
    /// weight moves only as far as a strict majority wants.
    fn median_weight(&self, verdict: &Verdict) -> Option<u16> {
        let current = verdict.weight_percent.unwrap_or(100);
        let live = (self.nodes.iter()).filter(|(_, record)| record.live && !record.facts.witness);
        let votes = live.map(|(node, record)| {
            let vote = verdict.votes.get(node);
            let vote = vote.filter(|vote| record.incarnation == Some(vote.incarnation));
            vote.and_then(|vote| vote.opinion.weight_percent).unwrap_or(current)
        });
        let mut votes: Vec<u16> = votes.collect();
        votes.sort_unstable();
        let middle = votes
            .get(votes.len().saturating_sub(1) / 2)
            .zip(votes.get(votes.len() / 2));
        let median = middle.map_or(current, |(lower, upper)| current.clamp(*lower, *upper));
        (median != 100).then_some(median)
    }

    /// A voter's reason, if a strict majority of live nodes votes up, or down. A witness that has no such vote
    /// abstains, because it may have no route to the endpoint. Witnesses alone decide nothing.
    fn majority(&self, verdict: &Verdict, up: bool) -> Option<String> {
        let against = verdict.votes.iter().filter_map(|(node, vote)| {
            let record = self.nodes.get(node)?;
            let counts = record.live && record.incarnation == Some(vote.incarnation) && !vote.opinion.undecided;
            (counts && vote.opinion.up == up).then_some((record.facts.witness, &vote.opinion.reason))
        });
        let (witnesses, serving): (Vec<_>, Vec<_>) = against.partition(|(is_witness, _)| *is_witness);
        let live = self
            .nodes
            .values()
            .filter(|record| record.live && !record.facts.witness);
        let (_, reason) = serving.first()?;
        (2 * serving.len() + witnesses.len() > live.count()).then(|| (*reason).clone())
    }
}
