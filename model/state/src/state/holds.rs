//! Applies pin batches, and orphans the pins of lost nodes.

use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::pin::{Holder, PinBatch, PoolNumber, canonical};
use guideway_resources::object::ObjectKey;

use super::State;
use crate::outcome::Refusal;

impl State {
    /// The last pin batch sequence number of a node's current incarnation; 0 before the first.
    pub fn pin_sequence(&self, node: NodeId) -> u64 {
        self.pins.sequence(node)
    }

    /// The route of a pool, and its rule.
    pub fn pool_route(&self, pool: PoolNumber) -> Option<(ObjectKey, u16)> {
        self.pools.route_of(pool).map(|route| (route.clone(), 0))
    }

    /// The pool number of a route.
    pub fn pool_number(&self, route: &ObjectKey) -> Option<PoolNumber> {
        self.pool(route).map(|record| record.number)
    }

    /// Applies a pin batch. No hold is created for a removed pool or endpoint; the node will see the removal.
    pub(super) fn apply_pin_batch(&mut self, batch: PinBatch) -> Result<(), Refusal> {
        self.check_incarnation(batch.node, batch.incarnation)?;
        if batch.changes.len().max(batch.replaces.len()) > PinBatch::CHANGES {
            return Err(Refusal::TooMany {
                what: "pins in one batch".to_owned(),
                limit: PinBatch::CHANGES as u64,
            });
        }
        if !self.pins.record_sequence(batch.node, batch.sequence) {
            return Ok(());
        }
        let holder = Holder {
            node: batch.node,
            incarnation: batch.incarnation,
        };
        let record = self.nodes.get(&batch.node);
        let lost = record.filter(|record| !record.live).map(|record| record.since);
        for (position, change) in (0..).zip(batch.changes) {
            let endpoint = change.endpoint.map(canonical);
            match endpoint.filter(|endpoint| self.pools.knows_endpoint(change.key.pool, *endpoint)) {
                Some(endpoint) if self.pins.is_versioned(&change.key) => {
                    let found = batch
                        .replaces
                        .binary_search_by_key(&position, |(position, _)| *position);
                    let replaces = found.map_or(0, |index| batch.replaces[index].1);
                    self.pins.compare_and_set(change.key, endpoint, replaces, holder, lost);
                }
                Some(endpoint) => self.pins.hold(change.key, endpoint, holder, lost),
                None => self.pins.release(&change.key, holder),
            }
        }
        Ok(())
    }

    /// Handles the loss of an incarnation: its pins become orphans, and its clients may fail over.
    pub(super) fn handle_node_loss(&mut self, node: NodeId, incarnation: Option<Incarnation>) {
        self.health.forget_votes(node, self.time);
        if let Some(incarnation) = incarnation {
            self.pins.orphan(Holder { node, incarnation }, self.time);
        }
        self.update_generations(|generations, cx| generations.node_lost(cx, node, incarnation));
    }
}
