//! The pins of client-IP affinity: one endpoint for each key, changed by compare-and-set (`docs/development/adr/0036-client-pins.md`).
//!
//! All holds of such a key name the same endpoint, and only keep the pin alive. Its version is the serial of its oldest hold.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_resources::meta::UnixMillis;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Holder, PinKey, Pins, PoolNumber};

/// A pool with client-IP affinity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientPool {
    /// The `namespace/name` of its affinity group.
    group: Option<String>,
    /// The endpoints that keep their clients, each with the serial since which it has done so.
    eligible: BTreeMap<SocketAddr, u64>,
}

/// A node's request to move a client away from the endpoint that it is pinned to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The client.
    pub key: PinKey,
    /// Its new endpoint.
    pub endpoint: SocketAddr,
    /// [`Pins::last_serial`] when the node chose it. A pin with a later version stays.
    pub version: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientPools {
    pools: OrdMap<PoolNumber, Arc<ClientPool>>,
    groups: OrdMap<String, OrdSet<PoolNumber>>,
}

impl ClientPools {
    pub(super) fn remove(&mut self, pool: PoolNumber) {
        if let Some(group) = self.pools.remove(&pool).and_then(|record| record.group.clone()) {
            let members = self.groups.remove(&group).unwrap_or_default().without(&pool);
            self.groups.extend((!members.is_empty()).then_some((group, members)));
        }
    }

    /// The other pools of a pool's affinity group.
    fn siblings(&self, pool: PoolNumber) -> impl Iterator<Item = (PoolNumber, &ClientPool)> {
        let group = self
            .pools
            .get(&pool)
            .and_then(|record| self.groups.get(record.group.as_ref()?));
        let others = group.into_iter().flatten().filter(move |other| **other != pool);
        others.filter_map(|other| Some((*other, &**self.pools.get(other)?)))
    }
}

impl ClientPool {
    fn has_server(&self, server: IpAddr) -> bool {
        let ports = SocketAddr::new(server, 0)..=SocketAddr::new(server, u16::MAX);
        self.eligible.range(ports).next().is_some()
    }
}

impl Pins {
    /// The version of a key's pin.
    pub fn version(&self, key: &PinKey) -> Option<u64> {
        let endpoint = self.first(key)?.endpoint;
        let held = self
            .hold_maps_of(key.pool)
            .filter_map(|(_, hold_map)| hold_map.get(&key.flow));
        held.filter(|held| { held.endpoint } == endpoint)
            .map(|held| held.serial)
            .min()
    }

    /// The serial since which an endpoint has kept its clients. A change shows an outage to a node that has missed it.
    pub fn eligible_since(&self, pool: PoolNumber, endpoint: SocketAddr) -> Option<u64> {
        self.client_pools.pools.get(&pool)?.eligible.get(&endpoint).copied()
    }

    /// Whether a key changes by compare-and-set.
    pub fn is_versioned(&self, key: &PinKey) -> bool {
        key.flow.is_client_ip() && self.client_pools.pools.contains_key(&key.pool)
    }

    /// Holds a client's pin at `endpoint`, unless that is not eligible, or the client has another endpoint with a version after `replaces`.
    /// In an affinity group, a pin on another server counts too if this pool can follow it.
    pub fn compare_and_set(
        &mut self,
        key: PinKey,
        endpoint: SocketAddr,
        replaces: u64,
        holder: Holder,
        lost: Option<UnixMillis>,
    ) {
        let own = self.client_pools.pools.get(&key.pool);
        let Some(own) = own.filter(|own| own.eligible.contains_key(&endpoint)) else {
            return;
        };
        if self.get(&key) != Some(endpoint) {
            let is_newer = |key: &PinKey| self.version(key).is_some_and(|version| version > replaces);
            let mut replaced = vec![key];
            for (pool, sibling) in self.client_pools.siblings(key.pool) {
                let key = PinKey { pool, ..key };
                let Some(pinned) = self.get(&key).filter(|pinned| pinned.ip() != endpoint.ip()) else {
                    continue;
                };
                if own.has_server(pinned.ip()) && is_newer(&key) {
                    return;
                }
                replaced.extend(sibling.has_server(endpoint.ip()).then_some(key));
            }
            if is_newer(&key) {
                return;
            }
            replaced.iter().for_each(|key| self.release_except(key, None));
        }
        self.hold(key, endpoint, holder, lost);
    }

    /// Sets a pool's affinity group and the endpoints that keep their clients; `None` without client-IP affinity. Removes the pins of
    /// clients to other endpoints. In a pool that was not versioned, each key keeps the endpoint that new sessions followed.
    pub fn set_client_pool(&mut self, pool: PoolNumber, settings: Option<(Option<String>, BTreeSet<SocketAddr>)>) {
        let Some((group, endpoints)) = settings else {
            return self.client_pools.remove(pool);
        };
        let before = self.client_pools.pools.get(&pool).cloned();
        if (before.as_ref()).is_some_and(|before| before.group == group && before.eligible.keys().eq(&endpoints)) {
            return;
        }
        let mut ruled_out = self.endpoints_of(pool);
        ruled_out.retain(|endpoint| !endpoints.contains(endpoint));
        self.remove_endpoints(pool, &ruled_out);
        if before.is_none() {
            let held = self.hold_maps_of(pool).flat_map(|(_, hold_map)| hold_map.keys());
            for flow in Vec::from_iter(held.filter(|flow| flow.is_client_ip()).copied()) {
                let key = PinKey { pool, flow };
                self.release_except(&key, self.get(&key));
            }
        }
        self.serial = self.serial.saturating_add(1);
        let since = |endpoint| self.eligible_since(pool, endpoint).unwrap_or(self.serial);
        let eligible = endpoints
            .into_iter()
            .map(|endpoint| (endpoint, since(endpoint)))
            .collect();
        self.put_client_pool(pool, ClientPool { group, eligible });
    }

    /// The pools with client-IP affinity, for a snapshot.
    pub fn client_pools(&self) -> impl Iterator<Item = (PoolNumber, &ClientPool)> {
        self.client_pools.pools.iter().map(|(pool, record)| (*pool, &**record))
    }

    /// Inserts or replaces one of them.
    pub fn put_client_pool(&mut self, pool: PoolNumber, record: ClientPool) {
        self.client_pools.remove(pool);
        if let Some(group) = &record.group {
            self.client_pools.groups.entry(group.clone()).or_default().insert(pool);
        }
        self.client_pools.pools.insert(pool, Arc::new(record));
    }

    /// Releases the holds of a key that name another endpoint than `kept`.
    fn release_except(&mut self, key: &PinKey, kept: Option<SocketAddr>) {
        for hold in self.holds_of(key) {
            if Some(hold.endpoint) != kept {
                self.release(key, hold.holder);
            }
        }
    }
}
