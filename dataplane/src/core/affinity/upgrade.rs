//! Exports and restores affinity entries for an in-place upgrade.

use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::flow::FlowKey;
use guideway_plan::pin::{PinKey, Pins, PoolNumber};
use serde::{Deserialize, Serialize};

use super::{Affinities, Client};
use crate::core::time::Micros;

/// An entry in the upgrade format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AffinityEntry {
    pool: PoolNumber,
    flow: [u8; FlowKey::LENGTH],
    pub(crate) hash: u64,
    choice_hash: u64,
    endpoint: SocketAddr,
    serial: u64,
    timeout: Duration,
    ends: u64,
}

impl Affinities {
    /// Every entry that has an endpoint, as it would be if its sessions ended at `now`.
    pub(crate) fn export(&self, now: Micros) -> Vec<AffinityEntry> {
        let clients = (0..self.clients.slots()).filter_map(|index| self.clients.tenant(index));
        let entries = clients.filter_map(|client| {
            let ends = match client.sessions {
                0 => client.ends,
                _ => now.after(client.timeout),
            };
            Some(AffinityEntry {
                pool: client.key.pool,
                flow: client.key.flow.as_bytes().try_into().ok()?,
                hash: client.lookup_hash,
                choice_hash: client.hash,
                endpoint: client.endpoint?,
                serial: client.serial,
                timeout: client.timeout,
                ends: ends.0,
            })
        });
        entries.collect()
    }

    /// Adds an entry without sessions; inherited sessions take it like new ones. In a full table it is shed.
    pub(crate) fn restore(&mut self, entry: &AffinityEntry, pins: &Pins) {
        let room = self.clients.len() < self.capacity;
        let Some(flow) = FlowKey::from_bytes(entry.flow).filter(|_| room) else {
            self.shed += 1;
            return;
        };
        let namespace = self.namespaces.get(&entry.pool).copied().unwrap_or_default();
        let key = self.clients.insert(Client {
            key: PinKey { pool: entry.pool, flow },
            namespace,
            hash: entry.choice_hash,
            lookup_hash: entry.hash,
            endpoint: Some(entry.endpoint),
            eligible_since: 0,
            replaces: 0,
            serial: entry.serial,
            sessions: 0,
            needs_pin: false,
            timeout: entry.timeout,
            ends: Micros(entry.ends),
        });
        self.serial = self.serial.max(entry.serial);
        self.table.insert(entry.hash, key.index);
        self.idle.insert(namespace, Micros(entry.ends), key.index);
        self.refresh(key, pins);
    }
}
