//! What the nodes agree on about the health of endpoints.
//!
//! ```text
//!                 a strict majority of live nodes votes down
//!        up ──────────────────────────────────────────────────▶ down
//!         ▲                                                      │
//!         └── a strict majority votes up, and the wait is over ──┘
//! ```
//!
//! Without a majority the verdict stands. Votes are those of starts of nodes that are live: a node that is lost takes its
//! votes along, which changes no verdict by itself; what those that are left say is counted [`SETTLED_MS`] later, when it is
//! plain that the loss was no flicker. A node that the cluster takes for dead may report; its votes count when it is live again.
//!
//! An endpoint that goes down soon after it came up has relapsed: with each relapse in a row it waits twice as long before it
//! is up again. So one that flaps is down most of the time, and tables change rarely.

mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_compiler::record::{PoolRecord, names};
use guideway_compiler::wants::Wants;
use guideway_plan::health::Opinion;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::{Probe, Watched};
use guideway_status::edges::Edges;
use imbl::{OrdMap, OrdSet};

use super::events::EventRing;
use super::reconcile::Events;
use super::{Happening, State};
use crate::outcome::Refusal;

pub use self::verdict::{Verdict, Vote};

/// How long after a loss the votes of those that are left are counted again, in milliseconds.
const SETTLED_MS: u64 = 5_000;

/// What is known of the health of endpoints.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Health {
    /// Of endpoints under checks, as far as there is something to say.
    pub(super) verdicts: OrdMap<Watched, Verdict>,
    /// When votes are counted again because nodes were lost.
    pub(super) recount: Option<UnixMillis>,
    /// Which routes ask for which checks of which endpoints. Follows from the objects.
    routes: Edges<Watched, ObjectKey>,
    /// The same by route.
    watched: OrdMap<ObjectKey, Arc<BTreeSet<Watched>>>,
    /// Endpoints that wait for their time to come up. Follows from the verdicts.
    pub(super) rising: OrdSet<(UnixMillis, Watched)>,
}

/// The other parts of the state that a change of [`Health`] reads or writes.
pub(super) struct Context<'a> {
    now: UnixMillis,
    nodes: &'a OrdMap<NodeId, NodeRecord>,
    log: &'a mut EventRing,
}

impl State {
    /// Changes in one report of health at most; a longer one is refused.
    pub const HEALTH_CHANGES: usize = 512;

    /// Every endpoint that is to be checked, with its check, each once; of several routes that ask for the same one.
    pub fn watched(&self) -> impl Iterator<Item = &Watched> {
        let mut last = None;
        let all = self.health.routes.iter().map(|(watched, _)| watched);
        all.filter(move |watched| last.replace(*watched) != Some(*watched))
    }

    /// Whether both states ask for the same checks. May say no although they do; costs nothing.
    pub fn watches_same(&self, other: &State) -> bool {
        self.health.routes.is_same(&other.health.routes)
    }

    /// Routes that have endpoints checked, each with what it has checked.
    pub fn watching_routes(&self) -> impl Iterator<Item = (&ObjectKey, &BTreeSet<Watched>)> {
        self.health.watched.iter().map(|(route, watched)| (route, &**watched))
    }

    /// Whether new sessions of a route go to an endpoint, by what is wanted: tables may be on their way there.
    pub fn takes_sessions(&self, route: &ObjectKey, endpoint: SocketAddr) -> bool {
        self.pool(route).is_some_and(|record| {
            let is_masked = record.health.masked.binary_search(&endpoint).is_ok();
            names(record.wanted(), endpoint) && !is_masked
        })
    }

    /// The routes for which an endpoint is checked so.
    pub fn routes_of_watched<'a>(&'a self, watched: &'a Watched) -> impl Iterator<Item = &'a ObjectKey> {
        self.health.routes.of(watched)
    }

    /// What is agreed on about an endpoint; `None` where it is up and nobody has objected for as long as it is known.
    pub fn verdict(&self, watched: &Watched) -> Option<&Verdict> {
        self.health.verdict(watched)
    }

    /// Everything that is agreed on, in the order of endpoints.
    pub fn verdicts(&self) -> impl Iterator<Item = (&Watched, &Verdict)> {
        self.health.verdicts.iter()
    }

    /// Whether it is agreed that an endpoint is down.
    pub fn is_down(&self, watched: &Watched) -> bool {
        self.health.is_down(watched)
    }

    /// Whether both states say the same of the health of endpoints, and ask for the same checks. May say no although they do;
    /// costs nothing.
    pub fn has_health_of(&self, other: &State) -> bool {
        self.watches_same(other) && self.health.verdicts.ptr_eq(&other.health.verdicts)
    }

    /// Whether both states have the same pools. May say no although they do; costs nothing.
    pub fn has_pools_of(&self, other: &State) -> bool {
        self.pools.records.ptr_eq(&other.pools.records)
    }

    /// Endpoints whose TCP sessions are to be closed because it is agreed that they are down, each with the `namespace/name`
    /// of the route whose sessions are.
    pub fn closing_endpoints(&self) -> BTreeSet<(String, SocketAddr)> {
        let records = self.pools.records.iter();
        let records = records.filter(|(_, record)| !record.health.closing.is_empty());
        let closing = records.flat_map(|(route, record)| {
            let name = format!("{}/{}", route.namespace, route.name);
            let closing = record.health.closing.iter();
            closing.map(move |endpoint| (name.clone(), *endpoint))
        });
        closing.collect()
    }

    /// What a start of a node has to report so that its votes say what it finds: differences only, at most
    /// [`State::HEALTH_CHANGES`]. `down` is what it finds down; of others `is_up` says whether it finds them up.
    ///
    /// A node that finds up what is agreed to be up has nothing to say: without failures nothing is written to the log.
    pub fn health_report(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        down: &BTreeMap<Watched, Opinion>,
        is_up: impl Fn(&Watched) -> bool,
    ) -> Vec<(Watched, Option<Opinion>)> {
        self.health.pending_votes(node, incarnation, down, is_up)
    }

    /// Takes up what a node reports. What is said of endpoints that nobody asks about is not kept, so that what is kept is
    /// bounded by what is configured.
    pub(super) fn report_health(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(Watched, Option<Opinion>)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        self.check_start(node, incarnation)?;
        if changes.len() > State::HEALTH_CHANGES {
            return Err(Refusal::TooMany {
                what: "changes in one report of health".to_owned(),
                limit: State::HEALTH_CHANGES as u64,
            });
        }
        self.update_health(|health, cx| health.record_votes(cx, node, incarnation, changes, events));
        Ok(())
    }

    /// When something about health next happens by time.
    pub(super) fn next_health(&self) -> Option<UnixMillis> {
        let rises = self.health.rising.get_min().map(|(rises, _)| *rises);
        let damped = self.pools.damped.get_min().map(|(until, _)| *until);
        rises.into_iter().chain(self.health.recount).chain(damped).min()
    }

    /// Does what is due by `before`, which has passed.
    pub(super) fn expire_health(&mut self, before: UnixMillis, events: &mut Events) {
        self.update_health(|health, cx| health.expire(cx, before, events));
        let damped = self.pools.damped.iter().take_while(|(until, _)| *until <= before);
        events.damped.extend(damped.map(|(_, route)| route.clone()));
    }

    /// The checks that a route asks for.
    pub fn watched_by(&self, route: &ObjectKey) -> Arc<BTreeSet<Watched>> {
        self.health.watched_by(route)
    }

    pub(super) fn update_health(&mut self, update: impl FnOnce(&mut Health, &mut Context<'_>)) {
        let mut cx = Context {
            now: self.time,
            nodes: &self.nodes,
            log: &mut self.events,
        };
        update(&mut self.health, &mut cx);
    }
}

impl Health {
    pub(super) fn verdict(&self, watched: &Watched) -> Option<&Verdict> {
        self.verdicts.get(watched)
    }

    pub(super) fn is_down(&self, watched: &Watched) -> bool {
        self.verdict(watched).is_some_and(|verdict| verdict.down)
    }

    pub(super) fn watched_by(&self, route: &ObjectKey) -> Arc<BTreeSet<Watched>> {
        self.watched.get(route).cloned().unwrap_or_default()
    }

    pub(super) fn pending_votes(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        down: &BTreeMap<Watched, Opinion>,
        is_up: impl Fn(&Watched) -> bool,
    ) -> Vec<(Watched, Option<Opinion>)> {
        let finds = |watched: &Watched| {
            let found = down.get(watched).cloned();
            let reason = String::new();
            found.or_else(|| is_up(watched).then_some(Opinion { up: true, reason }))
        };
        let known = down.keys().filter(|watched| self.routes.first(watched).is_some());
        let concerned: BTreeSet<&Watched> = known.chain(self.verdicts.keys()).collect();
        let differing = concerned.into_iter().filter_map(|watched| {
            let verdict = self.verdict(watched);
            let vote = verdict.and_then(|verdict| verdict.votes.get(&node));
            let said = vote
                .filter(|vote| vote.incarnation == incarnation)
                .map(|vote| vote.opinion.up);
            let is_down = verdict.is_some_and(|verdict| verdict.down);
            let found = finds(watched).filter(|opinion| is_down || !opinion.up);
            let same = said == found.as_ref().map(|opinion| opinion.up);
            (!same).then(|| (watched.clone(), found))
        });
        differing.take(State::HEALTH_CHANGES).collect()
    }

    fn record_votes(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(Watched, Option<Opinion>)>,
        events: &mut Events,
    ) {
        for (watched, opinion) in changes {
            if self.routes.first(&watched).is_none() {
                continue;
            }
            let mut verdict = self.verdict(&watched).cloned().unwrap_or_default();
            match opinion {
                // Who agrees that it is up has nothing to say.
                Some(opinion) if opinion.up && !verdict.down => verdict.votes.remove(&node),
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
            self.judge(cx, &watched, verdict, events);
        }
    }

    /// Stores a verdict with its votes counted.
    fn judge(&mut self, cx: &mut Context<'_>, watched: &Watched, mut verdict: Verdict, events: &mut Events) {
        if let Some(before) = self.verdict(watched).and_then(|before| before.rises) {
            self.rising.remove(&(before, watched.clone()));
        }
        let down = verdict.down;
        verdict.rises = None;
        match cx.majority(&verdict) {
            Some(reason) if !down => verdict.fall(cx.now, reason),
            Some(_) if verdict.may_rise() <= cx.now => verdict.rise(cx.now),
            Some(_) => verdict.rises = Some(verdict.may_rise()),
            None => {}
        }
        if verdict.down != down {
            events.health.insert(watched.clone());
            cx.log.push(cx.now, Happening::health(watched, &verdict));
        }
        if let Some(rises) = verdict.rises {
            self.rising.insert((rises, watched.clone()));
        }
        self.keep(watched, verdict);
    }

    /// Stores a verdict, if there is something to say.
    fn keep(&mut self, watched: &Watched, verdict: Verdict) {
        if verdict == Verdict::default() {
            self.verdicts.remove(watched);
        } else {
            self.verdicts.insert(watched.clone(), verdict);
        }
    }

    /// Drops the votes of a node that is lost, is no member any more, or has started anew.
    pub(super) fn forget_votes(&mut self, node: NodeId, now: UnixMillis) {
        let voted = self.verdicts.iter();
        let voted = voted.filter(|(_, verdict)| verdict.votes.contains_key(&node));
        let voted: Vec<Watched> = voted.map(|(watched, _)| watched.clone()).collect();
        for watched in voted {
            let Some(mut verdict) = self.verdict(&watched).cloned() else {
                continue;
            };
            verdict.votes.remove(&node);
            self.keep(&watched, verdict);
        }
        self.recount_votes(now);
    }

    /// Other nodes are live than before: votes are counted again when that has lasted.
    pub(super) fn recount_votes(&mut self, now: UnixMillis) {
        if !self.verdicts.is_empty() {
            self.recount = Some(after(now, SETTLED_MS));
        }
    }

    fn expire(&mut self, cx: &mut Context<'_>, before: UnixMillis, events: &mut Events) {
        let mut due: BTreeSet<Watched> = BTreeSet::new();
        if self.recount.is_some_and(|recount| recount <= before) {
            self.recount = None;
            due.extend(self.verdicts.keys().cloned());
        }
        let rising = self.rising.iter().take_while(|(rises, _)| *rises <= before);
        due.extend(rising.map(|(_, watched)| watched.clone()));
        for watched in due {
            if let Some(verdict) = self.verdict(&watched).cloned() {
                self.judge(cx, &watched, verdict, events);
            }
        }
    }

    /// Notes which checks a route asks for; what is known about those that nobody asks for any more is forgotten.
    pub(super) fn watch(&mut self, route: &ObjectKey, watched: BTreeSet<Watched>) {
        let before = self.watched.get(route).cloned().unwrap_or_default();
        if *before == watched {
            return;
        }
        let down = self.down_before(before.difference(&watched));
        for new in watched.difference(&before) {
            let is_asked = self.routes.first(new).is_some();
            // Nobody votes about what is not probed.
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

    /// Of checks that a route does not ask for any more: which endpoints they found down. Another check of one begins with that,
    /// without votes, so that it gets no session before it has passed.
    fn down_before<'a>(&self, old: impl Iterator<Item = &'a Watched>) -> BTreeMap<SocketAddr, Verdict> {
        let verdicts = old.filter_map(|old| Some((old.endpoint, self.verdict(old)?)));
        let down = verdicts.filter(|(_, verdict)| verdict.down);
        let down = down.map(|(endpoint, verdict)| {
            let verdict = Verdict {
                down: true,
                since: verdict.since,
                reason: verdict.reason.clone(),
                ..Verdict::default()
            };
            (endpoint, verdict)
        });
        down.collect()
    }

    /// The endpoints of a route that are agreed to be down, under every check that it asks for of them. Of those that are being
    /// drained only what is `lost`: while no other is up, flows have nowhere better to go.
    pub(super) fn down_of(&self, route: &ObjectKey, wants: &Wants, lost: &BTreeSet<Watched>) -> Arc<[SocketAddr]> {
        let watched = self.watched_by(route);
        let is_spared =
            |watched: &Watched| wants.draining.binary_search(&watched.endpoint).is_ok() && !lost.contains(watched);
        let is_down = |watched: &Watched| self.is_down(watched) && !is_spared(watched);
        let (down, up): (Vec<_>, Vec<_>) = watched.iter().partition(|watched| is_down(watched));
        let up: BTreeSet<SocketAddr> = up.into_iter().map(|watched| watched.endpoint).collect();
        let down: BTreeSet<SocketAddr> = down.into_iter().map(|watched| watched.endpoint).collect();
        down.difference(&up).copied().collect()
    }

    /// Puts verdicts of a snapshot in their place.
    pub(super) fn restore(&mut self, verdicts: OrdMap<Watched, Verdict>, recount: Option<UnixMillis>) {
        let rising = verdicts.iter();
        let rising = rising.filter_map(|(watched, verdict)| Some((verdict.rises?, watched.clone())));
        self.rising = rising.collect();
        self.verdicts = verdicts;
        self.recount = recount;
    }

    /// Notes which endpoints of a pool are down, while this is left out of what it should want.
    pub(super) fn note_down(
        &self,
        route: &ObjectKey,
        record: &mut PoolRecord,
        wants: &Wants,
        excluded: &BTreeSet<Watched>,
    ) {
        let lost = wants.lost(excluded, |watched| self.is_down(watched));
        record.health.down = self.down_of(route, wants, &lost);
        record.health.closing = wants.closing(&lost);
    }
}

impl Context<'_> {
    /// The reason that a voter gives, if a strict majority of live nodes votes against the verdict.
    fn majority(&self, verdict: &Verdict) -> Option<String> {
        let live = self.nodes.values().filter(|record| record.live).count();
        let against = verdict.votes.iter().filter(|(node, vote)| {
            let record = self.nodes.get(*node);
            let counts = record.is_some_and(|record| record.live && record.incarnation == Some(vote.incarnation));
            counts && vote.opinion.up == verdict.down
        });
        let reasons: Vec<&String> = against.map(|(_, vote)| &vote.opinion.reason).collect();
        let first = reasons.first().map(|reason| (*reason).clone())?;
        (2 * reasons.len() > live).then_some(first)
    }
}
