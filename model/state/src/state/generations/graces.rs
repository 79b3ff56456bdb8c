//! Failover grace periods: for a while after a node is lost, unknown keys use that node's last tables.

use guideway_compiler::record::{Past, PoolRecord, WeightedList};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use serde::{Deserialize, Serialize};

use super::{Context, Generations};

/// The grace period of the lost nodes that had one generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::state) struct Grace {
    /// The latest loss.
    pub(in crate::state) lost: UnixMillis,
}

impl Grace {
    /// The maximum length of a grace period.
    const MAX_GRACE_MS: u64 = 60_000;

    pub(in crate::state) fn until(self) -> UnixMillis {
        after(self.lost, Grace::MAX_GRACE_MS)
    }
}

impl Generations {
    /// Maximum concurrent grace periods.
    pub(in crate::state) const MAX_GRACES: usize = 4;

    /// Latest loss first. This is not generation order, because a lagging node may be lost after nodes with newer
    /// tables.
    pub(in crate::state) fn graces_by_loss(&self) -> Vec<(u64, Grace)> {
        let graces = self.graces.iter();
        let mut graces: Vec<(u64, Grace)> = graces.map(|(generation, grace)| (*generation, *grace)).collect();
        graces.sort_by_key(|(generation, grace)| std::cmp::Reverse((grace.lost, *generation)));
        graces
    }

    pub(in crate::state) fn node_lost(&mut self, cx: &mut Context<'_>, node: NodeId, incarnation: Option<Incarnation>) {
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
        if self.graces.len() > Generations::MAX_GRACES
            && let Some((oldest, _)) = self.graces_by_loss().last().copied()
        {
            self.graces.remove(&oldest);
            self.dropped = self.dropped.saturating_add(1);
            self.forget_past(cx);
        }
    }

    pub(in crate::state) fn expire_graces(&mut self, cx: &mut Context<'_>, before: UnixMillis) {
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

    pub(in crate::state) fn past_phases<'a>(
        &self,
        record: &'a PoolRecord,
        now: UnixMillis,
    ) -> Vec<(u64, &'a WeightedList)> {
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

    /// Drops the lists that no grace period or lagging node refers to.
    pub(super) fn forget_past(&self, cx: &mut Context<'_>) {
        cx.pools.retain_past(|past| self.refers_to(past), cx.pins);
    }

    /// Whether a grace period or a lagging node refers to an earlier list.
    pub(super) fn refers_to(&self, past: &Past) -> bool {
        let graces = self.graces.keys().copied();
        let behind = self.behind.values().map(|behind| behind.generation);
        graces.chain(behind).any(|generation| past.is_of(generation))
    }
}
