//! Keeps the affinity entries of the flow table in line with the committed pins.
//!
//! The program follows a pin before an entry. Here a pin overwrites its entry, and an entry without one is proposed by the proxy's rule:
//! if `affinity.replication` is `Always`, or if a Maglev table or a hold selects a different endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use guideway_plan::flow::FlowKey;
use guideway_plan::pin::{PinKey, PoolNumber, Replacement};
use guideway_plan::plan::{Pool, Why};
use siphasher::sip::SipHasher24;

use super::services::scope;
use super::{Engine, Inputs, Program, number};
use crate::abi::{self, Flow, Tuple, flag};
use crate::kernel::Slot;
use crate::lifecycle::Peers;
use crate::session::PinMove;
use crate::tables::WHYS;

/// The pools with client-IP affinity.
#[derive(Default)]
pub(super) struct AffinityPools {
    by_scope: BTreeMap<u32, BTreeMap<PoolNumber, AffinityPool>>,
    scopes: BTreeMap<PoolNumber, u32>,
}

struct AffinityPool {
    pool: Arc<Pool>,
    /// Whether an entry's port says nothing about the endpoint, as in an affinity group or on a port range.
    ignores_port: bool,
}

/// The pins that this node needs for its affinity entries.
#[derive(Default)]
pub(crate) struct AffinityPins {
    by_slot: BTreeMap<u32, (PinKey, SocketAddr)>,
    /// The [`Replacement::version`] of the entries whose move is not committed yet.
    replaces: BTreeMap<u32, u64>,
    /// The changes that the observer has not been told of.
    pub(crate) moves: Vec<PinMove>,
    /// The generation that the plan had when the last complete sweep began.
    pub(crate) scanned: u64,
}

impl Engine {
    /// The last generation for which all affinity entries have requested their pins; the maximum if there can be no entries.
    pub(crate) fn scanned_generation(&self) -> u64 {
        let has_pools = (self.inputs.services.iter()).any(|services| !services.affinity_pools.scopes.is_empty());
        let running = self.running.as_ref().filter(|running| has_pools && running.has_table());
        running.map_or(u64::MAX, |running| running.flows.affinity_pins.scanned)
    }
}

impl AffinityPools {
    pub(super) fn add(&mut self, pool: &Arc<Pool>, is_port_range: bool) {
        self.scopes.insert(pool.number, scope(pool));
        let pools = self.by_scope.entry(scope(pool)).or_default();
        let known = pools.entry(pool.number).or_insert_with(|| AffinityPool {
            pool: Arc::clone(pool),
            ignores_port: pool.group.is_some(),
        });
        known.ignores_port |= is_port_range;
    }
}

impl AffinityPool {
    /// This pool's endpoint for an entry that names `target`.
    fn endpoint(&self, target: SocketAddr, hash: u64) -> Option<SocketAddr> {
        let pool = &self.pool;
        let same = pool.entry(target).filter(|index| pool.keeps_clients(*index));
        pool.address(same.or_else(|| pool.entry_on(target.ip(), hash).filter(|_| self.ignores_port))?)
    }
}

/// The client of an affinity entry, with the pools of its scope.
struct Client<'a> {
    flow: FlowKey,
    hash: u64,
    pools: &'a BTreeMap<PoolNumber, AffinityPool>,
}

impl<'a> Client<'a> {
    fn of(inputs: &'a Inputs, entry: &Flow) -> Option<Client<'a>> {
        let (services, flow) = (inputs.services.as_ref()?, flow_key(&entry.mapping.client)?);
        Some(Client {
            flow,
            hash: SipHasher24::new_with_key(&services.seed).hash(flow.as_bytes()),
            pools: services.affinity_pools.by_scope.get(&entry.mapping.client.scope())?,
        })
    }

    /// Whether the flow that made the entry has moved the client: by a redispatch, or because its route has lost the group's server.
    fn was_moved(&self, entry: &Flow) -> bool {
        let mut pools = self.pools.values().map(|known| &known.pool);
        match WHYS.get(entry.mapping.why_index()) {
            Some(Why::Redispatch | Why::Standby) => pools.any(|pool| !pool.has_active_check()),
            Some(Why::Leaving) => pools.any(|pool| pool.group.is_some()),
            _ => false,
        }
    }

    /// The pinned endpoint, if it has the address family of `target`, and whether an entry that names `target` agrees with it.
    fn committed(&self, inputs: &Inputs, target: SocketAddr, replaces: u64) -> Option<(SocketAddr, bool)> {
        self.pools.values().find_map(|known| {
            let pinned = known.pool.address(known.pool.committed_entry(
                self.flow,
                self.hash,
                &inputs.pins,
                replaces,
            )?)?;
            let agrees = pinned == target || (known.ignores_port && pinned.ip() == target.ip());
            (pinned.is_ipv4() == target.is_ipv4()).then_some((pinned, agrees))
        })
    }

    /// In an affinity group, the pin of the first pool that needs one. The other pools follow it.
    fn needed_pin(&self, inputs: &Inputs, target: SocketAddr) -> Option<(PinKey, SocketAddr)> {
        self.pools.values().find_map(|known| {
            let endpoint = known.endpoint(target, self.hash)?;
            let is_needed = known
                .pool
                .client_needs_pin(self.flow, self.hash, &inputs.pins, endpoint);
            is_needed.then_some((known.pool.pin_key(self.flow), endpoint))
        })
    }
}

impl AffinityPins {
    /// Overwrites the affinity entry in a slot with its pin, and requests, moves or releases this node's hold.
    pub(super) fn update(&mut self, inputs: &Inputs, (slot, cell): (u32, &Slot), entry: &mut Flow, is_new: bool) {
        let (before, replaces) = (self.by_slot.get(&slot).copied(), self.replaces.remove(&slot));
        let client = Client::of(inputs, entry).filter(|_| !entry.has(flag::UNLINKED));
        let after = client.and_then(|client| {
            let is_carrier = entry.carrier == number(inputs.config.node);
            let has_moved = is_new && is_carrier && client.was_moved(entry);
            let version = replaces.or(has_moved.then(|| inputs.pins.last_serial())).unwrap_or(0);
            let committed = client.committed(inputs, entry.mapping.reply.source(), version);
            let overwritten = committed.filter(|(_, agrees)| !agrees);
            if let Some((pinned, _)) = overwritten {
                let reply = &mut entry.mapping.reply;
                (reply.source, reply.source_port) = (abi::address(pinned.ip()), pinned.port().to_be_bytes());
                cell.overwrite(entry.mapping);
            }
            // A holder keeps its pin when another node takes the entry over, so that ECMP causes no stream of Raft writes. A node that
            // overwrites its copy holds too, since the carrier's may still differ.
            let may_hold = before.is_some() || is_carrier || overwritten.is_some();
            if !may_hold && !inputs.is_lost(entry.carrier) {
                return None;
            }
            let (key, endpoint) = client.needed_pin(inputs, entry.mapping.reply.source())?;
            let is_pinned = inputs.pins.get(&key) == Some(endpoint);
            if version > 0 && committed.is_none() && !is_pinned {
                self.replaces.insert(slot, version);
            }
            (may_hold || !is_pinned).then_some((key, endpoint))
        });
        if before != after {
            match after {
                Some(pin) => self.by_slot.insert(slot, pin),
                None => self.by_slot.remove(&slot),
            };
            self.moves
                .extend(after.map(|(key, endpoint)| PinMove::Hold(key, endpoint)));
            self.moves
                .extend(before.map(|(key, endpoint)| PinMove::Release(key, endpoint)));
        }
        if let (Some((key, endpoint)), Some(&version)) = (after, self.replaces.get(&slot))
            && inputs.pins.is_versioned(&key)
        {
            self.moves
                .push(PinMove::Replace(Replacement { key, endpoint, version }));
        }
    }
}

/// The pools with client-IP affinity that have a scope.
pub(super) fn pools_of(inputs: &Inputs, scope: u32) -> impl Iterator<Item = PoolNumber> {
    let pools = inputs
        .services
        .iter()
        .filter_map(move |services| services.affinity_pools.by_scope.get(&scope));
    pools.flat_map(|pools| pools.keys().copied())
}

/// Has the next sweep visit the affinity entry of a pin's key, if there is one.
pub(super) fn mark_entry(program: &Program, inputs: &Inputs, key: &PinKey) {
    let scope = (inputs.services.as_ref()).and_then(|services| services.affinity_pools.scopes.get(&key.pool));
    let found = scope.and_then(|scope| {
        program
            .kernel
            .lookups
            .flow(&program.index_key, &Tuple::of_key(*scope, &key.flow))
    });
    if let Some((slot, cell)) = found.and_then(|(slot, _)| Some((slot, program.kernel.slots.get(slot)?))) {
        cell.flags.fetch_or(flag::CHANGED, Relaxed);
        program.kernel.dirty.mark(slot);
    }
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
