//! Pins for the affinity entries of the flow table.
//!
//! The flow table is lost when all nodes stop, and the proxy cannot read it. So an entry gets a pin by the proxy's rule: if
//! `affinity.replication` is `Always`, or if a Maglev table or another pin selects a different endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::flow::FlowKey;
use guideway_plan::pin::{PinKey, PoolNumber};
use guideway_plan::plan::{KeyKind, Pool};
use siphasher::sip::SipHasher24;

use super::services::scope;
use super::{Inputs, number};
use crate::abi::{Flow, Tuple, flag};
use crate::session::PinMove;

/// The pools with client-IP affinity, by scope and number.
#[derive(Default)]
pub(super) struct AffinityPools(BTreeMap<u32, BTreeMap<PoolNumber, AffinityPool>>);

struct AffinityPool {
    pool: Arc<Pool>,
    /// Whether an entry's port says nothing about the endpoint, as in an affinity group or on a port range.
    ignores_port: bool,
}

/// The pins that this node needs for its affinity entries.
#[derive(Default)]
pub(crate) struct AffinityPins {
    by_slot: BTreeMap<u32, (PinKey, SocketAddr)>,
    /// The changes that the observer has not been told of.
    pub(crate) moves: Vec<PinMove>,
}

impl AffinityPools {
    pub(super) fn add(&mut self, pool: &Arc<Pool>, is_port_range: bool) {
        let pools = self.0.entry(scope(pool)).or_default();
        let known = pools.entry(pool.number).or_insert_with(|| AffinityPool {
            pool: Arc::clone(pool),
            ignores_port: pool.group.is_some(),
        });
        known.ignores_port |= is_port_range;
    }
}

impl AffinityPins {
    /// Requests, moves or releases the pin of the affinity entry in a slot.
    pub(super) fn update(&mut self, inputs: &Inputs, slot: u32, entry: &Flow) {
        let before = self.by_slot.get(&slot).copied();
        // A holder keeps its pin when another node takes the entry over, so that ECMP causes no stream of Raft writes.
        let may_hold = before.is_some() || entry.carrier == number(inputs.config.node);
        let is_orphan = !may_hold && inputs.is_lost(entry.carrier);
        let after = match (may_hold || is_orphan) && !entry.has(flag::UNLINKED) {
            true => needed_pin(inputs, entry).filter(|(key, to)| may_hold || inputs.pins.get(key) != Some(*to)),
            false => None,
        };
        if before == after {
            return;
        }
        if let Some((key, endpoint)) = after {
            self.by_slot.insert(slot, (key, endpoint));
            self.moves.push(PinMove::Hold(key, endpoint));
        } else {
            self.by_slot.remove(&slot);
        }
        self.moves
            .extend(before.map(|(key, endpoint)| PinMove::Release(key, endpoint)));
    }
}

/// In an affinity group, the pin of the first pool that needs one. The other pools follow it.
fn needed_pin(inputs: &Inputs, entry: &Flow) -> Option<(PinKey, SocketAddr)> {
    let services = inputs.services.as_ref()?;
    let (flow, target) = (flow_key(&entry.mapping.client)?, entry.mapping.reply.source());
    let hash = SipHasher24::new_with_key(&services.seed).hash(flow.as_bytes());
    let mut pools = services.affinity_pools.0.get(&entry.mapping.client.scope())?.values();
    pools.find_map(|AffinityPool { pool, ignores_port }| {
        let same = pool.entry(target).filter(|index| pool.keeps_clients(*index));
        let index = same.or_else(|| pool.entry_on(target.ip(), hash).filter(|_| *ignores_port))?;
        let (key, endpoint) = (pool.pin_key(flow), pool.address(index)?);
        let is_needed = pool.needs_pin(KeyKind::Client, hash, endpoint) || inputs.pins.is_disputed(&key, endpoint);
        is_needed.then_some((key, endpoint))
    })
}

/// The inverse of [`Tuple::of_key`].
fn flow_key(tuple: &Tuple) -> Option<FlowKey> {
    let mut bytes = [0; FlowKey::LENGTH];
    bytes[0] = tuple.protocol;
    bytes[1..3].copy_from_slice(&tuple.destination_port);
    bytes[3..19].copy_from_slice(&tuple.source);
    bytes[19..].copy_from_slice(&tuple.source_port);
    FlowKey::from_bytes(bytes)
}
