//! Exports and restores affinity entries for an in-place upgrade.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::flow::FlowKey;
use guideway_plan::pin::{PinKey, PoolNumber};
use serde::{Deserialize, Serialize};

use super::{Affinities, Client, Disputes, Pools};
use crate::core::time::Micros;

/// An entry in the handover format.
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
    /// Every entry whose endpoint has accepted a session, as it would be if its sessions ended at `now`.
    pub(crate) fn export(&self, now: Micros) -> Vec<AffinityEntry> {
        let clients = (0..self.clients.slots()).filter_map(|index| self.clients.tenant(index));
        let entries = clients.filter(|client| client.settled).filter_map(|client| {
            let ends = match client.sessions {
                0 => client.ends,
                _ => now.after(client.timeout),
            };
            Some(AffinityEntry {
                pool: client.key.pool,
                flow: client.key.flow.as_bytes().try_into().ok()?,
                hash: client.hash,
                choice_hash: client.choice_hash,
                endpoint: client.endpoint,
                serial: client.serial,
                timeout: client.timeout,
                ends: ends.0,
            })
        });
        entries.collect()
    }

    /// Adds an entry without sessions; inherited sessions take it like new ones. In a full table it is shed.
    pub(crate) fn restore(&mut self, entry: &AffinityEntry, pools: &Pools, disputes: &Disputes<'_>) {
        let room = self.clients.len() < self.capacity;
        let Some(flow) = FlowKey::from_bytes(entry.flow).filter(|_| room) else {
            self.shed += 1;
            return;
        };
        let namespace = self.namespace(entry.pool);
        let key = self.clients.insert(Client {
            key: PinKey { pool: entry.pool, flow },
            namespace,
            hash: entry.hash,
            choice_hash: entry.choice_hash,
            endpoint: entry.endpoint,
            serial: entry.serial,
            sessions: 0,
            settled: true,
            needed: false,
            timeout: entry.timeout,
            ends: Micros(entry.ends),
            proven: None,
        });
        self.serial = self.serial.max(entry.serial);
        self.table.insert(entry.hash, key.index);
        self.idle.insert(namespace, Micros(entry.ends), key.index);
        self.update_pin(key, pools.get(&entry.pool).map(Arc::as_ref), disputes);
    }
}
