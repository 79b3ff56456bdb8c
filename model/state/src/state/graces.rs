//! Failover grace periods: for a while after a node is lost, unknown keys use that node's last tables.

use std::sync::Arc;

use guideway_compiler::record::{Past, PoolRecord, WeightedList};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use serde::{Deserialize, Serialize};

use super::State;
use super::generations::{Context, Generations};
use super::reconcile::Events;
use crate::outcome::Refusal;

/// The grace period of the lost nodes that had one generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grace {
    /// The latest loss.
    pub(super) lost: UnixMillis,
}

impl Grace {
    /// The maximum length of a grace period.
    const MAX_GRACE_MS: u64 = 60_000;

    fn until(self) -> UnixMillis {
        after(self.lost, Grace::MAX_GRACE_MS)
    }
}

impl State {
    /// Maximum concurrent grace periods, one per generation; beyond it the oldest is evicted and counted.
    pub const GRACES: usize = 4;

    /// The number of grace periods evicted because of that limit.
    pub fn graces_dropped(&self) -> u64 {
        self.generations.dropped
    }

    /// The generation and expiry time of each failover grace period, latest loss first.
    pub fn graces(&self) -> impl Iterator<Item = (u64, UnixMillis)> {
        let graces = self.generations.graces_by_loss().into_iter();
        graces.map(|(generation, grace)| (generation, grace.until()))
    }

    /// The next timer for `Command::Expire`, if any.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let graces = self.generations.graces.values().map(|grace| grace.until());
        let orphans = self
            .pins
            .orphans()
            .map(|(pool, _, lost)| self.pools.orphan_until(pool, lost));
        let others = self.next_drain_due().into_iter();
        let others = others.chain(self.next_health()).chain(self.names.next_departed());
        graces.chain(orphans).chain(others).min()
    }

    /// Removes grace periods and orphan pins that expired by `before`, and runs the other due timers.
    pub(super) fn expire(&mut self, before: UnixMillis, events: &mut Events) -> Result<(), Refusal> {
        let before = before.min(self.time);
        self.update_generations(|generations, cx| generations.expire_graces(cx, before));
        let orphans = self.pins.orphans();
        let over = orphans.filter(|(pool, _, lost)| self.pools.orphan_until(*pool, *lost) <= before);
        let over: Vec<_> = over.map(|(pool, holder, _)| (pool, holder)).collect();
        for (pool, holder) in over {
            self.pins.remove_holder(pool, holder);
        }
        self.expire_health(before, events);
        self.names.expire(before, events);
        Ok(())
    }

    /// A pool's endpoint lists for failover grace tables, with their generations, oldest first.
    ///
    /// Every unpinned flow agrees with every list in force. So the oldest list is also correct for nodes that were lost
    /// later, and can be tried first.
    pub(crate) fn past_phases<'a>(&self, record: &'a PoolRecord) -> Vec<(u64, &'a WeightedList)> {
        self.generations.past_phases(record, self.time)
    }
}

impl Generations {
    /// Latest loss first. This is not generation order, because a lagging node may be lost after nodes with newer
    /// tables.
    fn graces_by_loss(&self) -> Vec<(u64, Grace)> {
        let graces = self.graces.iter();
        let mut graces: Vec<(u64, Grace)> = graces.map(|(generation, grace)| (*generation, *grace)).collect();
        graces.sort_by_key(|(generation, grace)| std::cmp::Reverse((grace.lost, *generation)));
        graces
    }

    pub(super) fn node_lost(&mut self, cx: &mut Context<'_>, node: NodeId, incarnation: Option<Incarnation>) {
        let removed = self.behind.remove(&node);
        let behind = removed.filter(|behind| Some(behind.incarnation) == incarnation);
        self.open_grace(cx, behind.map_or(self.active, |behind| behind.generation));
        if removed.is_some() {
            self.forget_past(cx);
        }
    }

    /// Starts a grace period for a lost node that had the tables of `generation`.
    pub(super) fn open_grace(&mut self, cx: &mut Context<'_>, generation: u64) {
        let lost = cx.now;
        self.graces.insert(generation, Grace { lost });
        if self.graces.len() > State::GRACES
            && let Some((oldest, _)) = self.graces_by_loss().last().copied()
        {
            self.graces.remove(&oldest);
            self.dropped = self.dropped.saturating_add(1);
            self.forget_past(cx);
        }
    }

    fn expire_graces(&mut self, cx: &mut Context<'_>, before: UnixMillis) {
        let graces = self.graces.iter();
        let over = graces.filter(|(_, grace)| grace.until() <= before);
        let over: Vec<u64> = over.map(|(generation, _)| *generation).collect();
        for generation in &over {
            self.graces.remove(generation);
        }
        if !over.is_empty() {
            self.forget_past(cx);
        }
    }

    pub(super) fn past_phases<'a>(&self, record: &'a PoolRecord, now: UnixMillis) -> Vec<(u64, &'a WeightedList)> {
        let lasts = record.idle_ms.min(Grace::MAX_GRACE_MS);
        let mut phases: Vec<(u64, &WeightedList)> = Vec::new();
        for (generation, grace) in &self.graces {
            if after(grace.lost, lasts) <= now {
                continue;
            }
            let past = record.past.iter().find(|past| past.is_of(*generation));
            let is_new = |past: &&Past| phases.iter().all(|(_, other)| **other != past.weighted);
            if let Some(past) = past.filter(is_new) {
                phases.push((*generation, &past.weighted));
            }
        }
        while phases.pop_if(|(_, weighted)| **weighted == record.active).is_some() {}
        phases
    }

    /// Retains the list that was active through generation `through`, if a grace period or a lagging node refers to it.
    pub(super) fn keep_past(&self, record: &mut PoolRecord, through: u64) {
        let past = Past {
            since: record.since,
            through,
            weighted: Arc::clone(&record.active),
        };
        if self.is_named(&past) {
            record.past.push(past);
        }
    }

    /// Drops the lists that no grace period or lagging node refers to.
    pub(super) fn forget_past(&mut self, cx: &mut Context<'_>) {
        let routes: Vec<ObjectKey> = cx.pools.past.iter().cloned().collect();
        for route in routes {
            let Some(found) = cx.pools.records.get(&route) else {
                continue;
            };
            let mut record = Arc::clone(found);
            if record.past.iter().all(|past| self.is_named(past)) {
                continue;
            }
            Arc::make_mut(&mut record).past.retain(|past| self.is_named(past));
            cx.pools.store(&route, record, cx.pins);
        }
    }

    fn is_named(&self, past: &Past) -> bool {
        let graces = self.graces.keys().copied();
        let behind = self.behind.values().map(|behind| behind.generation);
        graces.chain(behind).any(|generation| past.is_of(generation))
    }
}
