//! Generations of tables: at most one is prepared, and it always becomes active.

use std::sync::Arc;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::pin::Pins;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::events::EventRing;
use super::graces::Grace;
use super::pools::Pools;
use super::{Happening, State};
use crate::outcome::Refusal;

/// The state of the two-phase table update.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Generations {
    pub(super) active: u64,
    pub(super) prepared: Option<Preparation>,
    /// Failover grace periods by generation.
    pub(super) graces: OrdMap<u64, Grace>,
    /// The number of grace periods evicted early.
    pub(super) dropped: u64,
    /// Skipped nodes that have not yet caught up with the active generation.
    pub(super) behind: OrdMap<NodeId, Behind>,
}

/// A node's progress when it was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Behind {
    pub(super) incarnation: Incarnation,
    /// The last generation for which it had committed its pins.
    pub(super) generation: u64,
}

/// A generation that is prepared but not yet active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Preparation {
    pub(super) generation: u64,
    pub(super) since: UnixMillis,
    /// Routes whose pools it changes.
    pub(super) pools: OrdSet<ObjectKey>,
    /// Node incarnations that have acknowledged it or were skipped.
    pub(super) ready: OrdMap<NodeId, Ready>,
}

/// Why a preparation does not wait for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Ready {
    pub(super) incarnation: Incarnation,
    /// Whether the node was skipped instead of acknowledging.
    pub(super) passed_over: bool,
}

/// The other parts of the state that a change of [`Generations`] reads or writes.
pub(super) struct Context<'a> {
    pub(super) now: UnixMillis,
    pub(super) nodes: &'a OrdMap<NodeId, NodeRecord>,
    pub(super) pools: &'a mut Pools,
    pub(super) pins: &'a mut Pins,
    pub(super) log: &'a mut EventRing,
}

impl State {
    /// Generation of the tables that are active; 0 before the first change of a table.
    pub fn active_generation(&self) -> u64 {
        self.generations.active
    }

    /// Generation of the tables that are prepared, if any are.
    pub fn prepared_generation(&self) -> Option<u64> {
        self.generations.prepared.as_ref().map(|prepared| prepared.generation)
    }

    /// Routes whose pools the prepared generation changes.
    pub(crate) fn pools_in_preparation(&self) -> impl Iterator<Item = &ObjectKey> {
        self.generations.prepared.iter().flat_map(|prepared| &prepared.pools)
    }

    /// When preparation of the pending generation began.
    pub fn preparing_since(&self) -> Option<UnixMillis> {
        self.generations.prepared.as_ref().map(|prepared| prepared.since)
    }

    /// Live nodes that have not prepared yet: those the prepared generation waits for.
    pub fn preparing_nodes(&self) -> Vec<NodeId> {
        self.generations.preparing_nodes(&self.nodes)
    }

    /// Whether an incarnation was skipped and has not yet caught up with the active generation.
    pub fn is_behind(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.generations.is_behind(node, incarnation)
    }

    /// Records a node's acknowledgement of the prepared generation. For the active generation, it means that a skipped
    /// node has caught up and holds all its pins. Any other generation is ignored.
    pub(super) fn prepared(&mut self, node: NodeId, incarnation: Incarnation, generation: u64) -> Result<(), Refusal> {
        self.check_incarnation(node, incarnation)?;
        self.update_generations(|generations, cx| generations.acknowledge(cx, node, incarnation, generation));
        Ok(())
    }

    /// Stops waiting for a node's acknowledgement. Its sessions may lack pins, so this starts a failover grace period.
    pub(super) fn pass_over(&mut self, node: NodeId, generation: u64) -> Result<(), Refusal> {
        let record = self.nodes.get(&node).ok_or(Refusal::UnknownNode(node))?;
        let (incarnation, name) = (record.incarnation, record.facts.name.clone());
        if self.prepared_generation() != Some(generation) || !self.preparing_nodes().contains(&node) {
            return Ok(());
        }
        if let (Some(preparation), Some(incarnation)) = (self.generations.prepared.as_mut(), incarnation) {
            let ready = Ready {
                incarnation,
                passed_over: true,
            };
            preparation.ready.insert(node, ready);
            self.update_generations(|generations, cx| generations.open_grace(cx, generations.active));
            self.note(Happening::PassedOver { node, name, generation });
        }
        Ok(())
    }

    pub(super) fn update_generations(&mut self, update: impl FnOnce(&mut Generations, &mut Context<'_>)) {
        let mut cx = Context {
            now: self.time,
            nodes: &self.nodes,
            pools: &mut self.pools,
            pins: &mut self.pins,
            log: &mut self.events,
        };
        update(&mut self.generations, &mut cx);
    }
}

impl Generations {
    pub(super) fn preparing_nodes(&self, nodes: &OrdMap<NodeId, NodeRecord>) -> Vec<NodeId> {
        let Some(preparation) = &self.prepared else {
            return Vec::new();
        };
        let live = nodes.iter().filter(|(_, record)| record.live);
        let waiting = live.filter(|(id, record)| {
            let ready = preparation.ready.get(*id).map(|ready| ready.incarnation);
            ready.is_none() || ready != record.incarnation
        });
        waiting.map(|(id, _)| *id).collect()
    }

    pub(super) fn is_behind(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let behind = self.behind.get(&node);
        behind.is_some_and(|behind| behind.incarnation == incarnation)
    }

    fn acknowledge(&mut self, cx: &mut Context<'_>, node: NodeId, incarnation: Incarnation, generation: u64) {
        if generation == self.active && self.behind.remove(&node).is_some() {
            self.forget_past(cx);
        }
        let preparation = self.prepared.as_mut();
        if let Some(preparation) = preparation.filter(|preparation| preparation.generation == generation) {
            let ready = Ready {
                incarnation,
                passed_over: false,
            };
            preparation.ready.insert(node, ready);
        }
    }

    /// Activates the prepared generation if no live node blocks it, then prepares the next from the queued lists, until
    /// blocked.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) {
        loop {
            if self.prepared.is_some() {
                if !self.preparing_nodes(cx.nodes).is_empty() {
                    return;
                }
                self.activate(cx);
            } else if cx.pools.waiting.is_empty() {
                return;
            } else {
                self.prepare(cx);
            }
        }
    }

    fn prepare(&mut self, cx: &mut Context<'_>) {
        let pools = std::mem::take(&mut cx.pools.waiting);
        for route in &pools {
            if let Some(record) = cx.pools.records.get_mut(route) {
                let record = Arc::make_mut(record);
                record.prepared = record.waiting.take();
            }
        }
        self.prepared = Some(Preparation {
            generation: self.active.saturating_add(1),
            since: cx.now,
            pools,
            ready: OrdMap::new(),
        });
    }

    fn activate(&mut self, cx: &mut Context<'_>) {
        let Some(preparation) = self.prepared.take() else {
            return;
        };
        let before = self.active;
        self.active = preparation.generation;
        self.record_lagging(cx, &preparation, before);
        for route in &preparation.pools {
            let Some(found) = cx.pools.records.get(route) else {
                continue;
            };
            let mut record = Arc::clone(found);
            let changed = Arc::make_mut(&mut record);
            let Some(next) = changed.prepared.take() else {
                continue;
            };
            self.keep_past(changed, before);
            changed.active = next;
            changed.since = preparation.generation;
            if let Some(wanted) = changed.waiting.take() {
                cx.pools.set_desired(route, changed, wanted, self.active);
            }
            cx.pools.store(route, record, cx.pins);
        }
        let routes = preparation.pools.iter().take(State::EVENT_ROUTES);
        cx.log.push(
            cx.now,
            Happening::Activated {
                generation: preparation.generation,
                routes: routes.cloned().collect(),
            },
        );
    }

    /// Records the nodes that an activation skipped; `before` is the previous generation.
    fn record_lagging(&mut self, cx: &mut Context<'_>, preparation: &Preparation, before: u64) {
        let mut has_caught_up = false;
        for (node, ready) in &preparation.ready {
            let is_current = cx
                .nodes
                .get(node)
                .is_some_and(|record| record.live && record.incarnation == Some(ready.incarnation));
            if !ready.passed_over {
                has_caught_up |= self.behind.remove(node).is_some();
            } else if is_current && !self.is_behind(*node, ready.incarnation) {
                let behind = Behind {
                    incarnation: ready.incarnation,
                    generation: before,
                };
                self.behind.insert(*node, behind);
            }
        }
        if has_caught_up {
            self.forget_past(cx);
        }
    }

    /// Takes a deleted route out of the prepared generation.
    pub(super) fn forget_pool(&mut self, route: &ObjectKey) {
        if let Some(preparation) = &mut self.prepared {
            preparation.pools.remove(route);
        }
    }
}
