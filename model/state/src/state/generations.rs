//! Generations of tables: at most one is prepared, and it always becomes active.

mod graces;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::pin::Pins;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::events::EventRing;
use super::pools::Pools;
use super::{Happening, State};

pub(super) use self::graces::Grace;

/// The state of the two-phase table update.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Generations {
    active: u64,
    prepared: Option<Preparation>,
    /// Failover grace periods by generation.
    graces: OrdMap<u64, Grace>,
    /// The number of grace periods evicted early.
    dropped: u64,
    /// Skipped nodes that have not yet caught up with the active generation.
    behind: OrdMap<NodeId, Behind>,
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

impl Generations {
    /// The generations of a snapshot. `dropped` counts the evicted grace periods.
    pub(super) fn restore(
        active: u64,
        prepared: Option<Preparation>,
        (graces, dropped): (OrdMap<u64, Grace>, u64),
        behind: OrdMap<NodeId, Behind>,
    ) -> Generations {
        Generations {
            active,
            prepared,
            graces,
            dropped,
            behind,
        }
    }

    pub(super) fn active(&self) -> u64 {
        self.active
    }

    pub(super) fn prepared(&self) -> Option<&Preparation> {
        self.prepared.as_ref()
    }

    pub(super) fn graces(&self) -> &OrdMap<u64, Grace> {
        &self.graces
    }

    pub(super) fn graces_dropped(&self) -> u64 {
        self.dropped
    }

    pub(super) fn behind(&self) -> &OrdMap<NodeId, Behind> {
        &self.behind
    }

    pub(super) fn preparing_nodes(&self, nodes: &OrdMap<NodeId, NodeRecord>) -> Vec<NodeId> {
        let Some(preparation) = &self.prepared else {
            return Vec::new();
        };
        let live = nodes.iter().filter(|(_, record)| record.live && !record.facts.witness);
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

    /// Stops waiting for a node, if `generation` is prepared and waits for it.
    pub(super) fn skip(&mut self, cx: &mut Context<'_>, node: NodeId, generation: u64) {
        let is_awaited = self.preparing_nodes(cx.nodes).contains(&node);
        let preparation = self.prepared.as_mut();
        if let Some(preparation) = preparation.filter(|preparation| is_awaited && preparation.generation == generation)
            && let Some(record) = cx.nodes.get(&node)
            && let Some(incarnation) = record.incarnation
        {
            let name = record.facts.name.clone();
            let ready = Ready {
                incarnation,
                passed_over: true,
            };
            preparation.ready.insert(node, ready);
            self.open_grace(cx, self.active);
            cx.log.push(cx.now, Happening::PassedOver { node, name, generation });
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        incarnation: Incarnation,
        generation: u64,
    ) {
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
            } else if cx.pools.waiting().is_empty() {
                return;
            } else {
                self.prepare(cx);
            }
        }
    }

    fn prepare(&mut self, cx: &mut Context<'_>) {
        self.prepared = Some(Preparation {
            generation: self.active.saturating_add(1),
            since: cx.now,
            pools: cx.pools.prepare_waiting(),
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
            cx.pools
                .activate(route, (before, self.active), |past| self.refers_to(past), cx.pins);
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
