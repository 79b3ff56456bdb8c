//! Maps UDP flows to the workers that own them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::core::flow_id::FlowId;

/// The number of independently locked shards.
const SHARDS: usize = 64;

/// Consulted when a worker sees an unknown flow, and when a flow closes.
#[derive(Debug)]
pub(crate) struct Directory {
    shards: Box<[Mutex<BTreeMap<FlowId, u16>>]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The calling worker.
    Caller,
    /// Another worker, by index.
    Other(usize),
}

impl Default for Directory {
    fn default() -> Self {
        Directory {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
        }
    }
}

impl Directory {
    /// Returns a flow's owner, assigning it to the caller if it has none.
    pub(crate) fn claim(&self, id: FlowId, hash: u64, caller: usize) -> Owner {
        let Ok(worker) = u16::try_from(caller) else {
            return Owner::Caller;
        };
        let owner = *self.shard(hash).entry(id).or_insert(worker);
        if owner == worker {
            Owner::Caller
        } else {
            Owner::Other(usize::from(owner))
        }
    }

    /// A flow's owner, if it has one.
    pub(crate) fn owner(&self, id: FlowId, hash: u64) -> Option<usize> {
        self.shard(hash).get(&id).map(|worker| usize::from(*worker))
    }

    pub(crate) fn release(&self, id: FlowId, hash: u64) {
        self.shard(hash).remove(&id);
    }

    fn shard(&self, hash: u64) -> MutexGuard<'_, BTreeMap<FlowId, u16>> {
        // The table of a thread uses the lower half of the hash.
        let index = usize::try_from((hash >> 32) % SHARDS as u64).unwrap_or(0);
        self.shards[index].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_claim_owns_flow_until_release() {
        let directory = Directory::default();
        for port in 1..500 {
            let id = FlowId::new(([192, 0, 2, 1], port).into(), ([192, 0, 2, 2], 53).into());
            let hash = u64::from(port) << 32;
            assert_eq!(directory.claim(id, hash, 1), Owner::Caller);
            assert_eq!(directory.claim(id, hash, 1), Owner::Caller);
            assert_eq!(directory.claim(id, hash, 0), Owner::Other(1));
            directory.release(id, hash);
            assert_eq!(directory.claim(id, hash, 0), Owner::Caller);
        }
    }
}
