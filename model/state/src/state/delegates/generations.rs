//! Delegates to [`Generations`], and runs the timers of all parts.

use guideway_compiler::record::{PoolRecord, WeightedList};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::ObjectKey;

use crate::outcome::Refusal;
use crate::state::State;
use crate::state::generations::{Context, Generations};
use crate::state::reconcile::Events;

impl State {
    /// Generation of the tables that are active; 0 before the first change of a table.
    pub fn active_generation(&self) -> u64 {
        self.generations.active()
    }

    /// Generation of the tables that are prepared, if any are.
    pub fn prepared_generation(&self) -> Option<u64> {
        self.generations.prepared().map(|prepared| prepared.generation)
    }

    /// Routes whose pools the prepared generation changes.
    pub(crate) fn pools_in_preparation(&self) -> impl Iterator<Item = &ObjectKey> {
        self.generations
            .prepared()
            .into_iter()
            .flat_map(|prepared| &prepared.pools)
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
    pub(in crate::state) fn prepared(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        generation: u64,
    ) -> Result<(), Refusal> {
        self.check_incarnation(node, incarnation)?;
        self.update_generations(|generations, cx| generations.acknowledge(cx, node, incarnation, generation));
        Ok(())
    }

    /// Stops waiting for a node's acknowledgement. Its sessions may lack pins, so this starts a failover grace period.
    pub(in crate::state) fn pass_over(&mut self, node: NodeId, generation: u64) -> Result<(), Refusal> {
        if !self.nodes.contains_key(&node) {
            return Err(Refusal::UnknownNode(node));
        }
        self.update_generations(|generations, cx| generations.skip(cx, node, generation));
        Ok(())
    }

    /// Maximum concurrent grace periods, one per generation; beyond it the oldest is evicted and counted.
    pub const GRACES: usize = Generations::MAX_GRACES;

    /// The number of grace periods evicted because of that limit.
    pub fn graces_dropped(&self) -> u64 {
        self.generations.graces_dropped()
    }

    /// The generation and expiry time of each failover grace period, latest loss first.
    pub fn graces(&self) -> impl Iterator<Item = (u64, UnixMillis)> {
        let graces = self.generations.graces_by_loss().into_iter();
        graces.map(|(generation, grace)| (generation, grace.until()))
    }

    /// The next timer for `Command::Expire`, if any.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let graces = self.generations.graces().values().map(|grace| grace.until());
        let orphans = self
            .pins
            .orphans()
            .map(|(pool, _, lost)| self.pools.orphan_until(pool, lost));
        let others = self.next_drain_due().into_iter().chain(self.next_writer_due());
        let others = others.chain(self.next_health()).chain(self.names.next_departed());
        graces.chain(orphans).chain(others).min()
    }

    /// Removes grace periods and orphan pins that expired by `before`, and runs the other due timers.
    pub(in crate::state) fn expire(&mut self, before: UnixMillis, events: &mut Events) -> Result<(), Refusal> {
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

    pub(in crate::state) fn update_generations(&mut self, update: impl FnOnce(&mut Generations, &mut Context<'_>)) {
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
