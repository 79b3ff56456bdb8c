//! The maps that the proxy's workers use without the forwarder's lock.

use std::sync::{Arc, Mutex, PoisonError};

use aya::maps::{Array, HashMap, Map, MapData, MapError};

use super::{DirtySlots, LoadError, Slots};
use crate::abi::{Flow, LastSegment, QuicIds, Tuple};

pub(crate) struct Lookups {
    pub(crate) slots: Arc<Slots>,
    pub(crate) dirty: Arc<DirtySlots>,
    flow_index: HashMap<MapData, u64, u32>,
    last_segments: HashMap<MapData, Tuple, LastSegment>,
    recent_clients: Array<MapData, u64>,
    /// Each is locked for one system call at a time.
    watched_sockets: Mutex<HashMap<MapData, Tuple, LastSegment>>,
    connection_ids: Mutex<HashMap<MapData, u64, QuicIds>>,
}

impl Lookups {
    pub(super) fn new(
        slots: Arc<Slots>,
        dirty: Arc<DirtySlots>,
        mut take: impl FnMut(&'static str) -> Result<Map, LoadError>,
    ) -> Result<Lookups, LoadError> {
        Ok(Lookups {
            slots,
            dirty,
            flow_index: take("flow_index")?.try_into()?,
            last_segments: take("last_segments")?.try_into()?,
            recent_clients: take("recent_clients")?.try_into()?,
            watched_sockets: Mutex::new(take("watched_sockets")?.try_into()?),
            connection_ids: Mutex::new(take("connection_ids")?.try_into()?),
        })
    }

    /// Whether a flow has this tuple.
    pub(crate) fn has_flow(&self, index_key: &[u64; 10], tuple: &Tuple) -> bool {
        self.flow_index.get(&hash(index_key, tuple), 0).is_ok()
    }

    /// The flow that has this tuple, with its slot.
    pub(crate) fn flow(&self, index_key: &[u64; 10], tuple: &Tuple) -> Option<(u32, Flow)> {
        let slot = self.flow_index.get(&hash(index_key, tuple), 0).ok()? / 2;
        Some((slot, self.slots.get(slot)?.read()))
    }

    pub(crate) fn last_segment(&self, tuple: &Tuple) -> Option<LastSegment> {
        self.last_segments.get(tuple, 0).ok().or_else(|| self.watch(tuple))
    }

    /// Has the program note a socket's next packet where no flood can evict it. Returns the last one, if the socket was watched before.
    fn watch(&self, tuple: &Tuple) -> Option<LastSegment> {
        let map = || self.watched_sockets.lock().unwrap_or_else(PoisonError::into_inner);
        let last = map().get(tuple, 0).ok();
        if last.is_none() {
            map().insert(tuple, &LastSegment::default(), 0).ok();
        }
        last.filter(|last| last.ifindex != 0)
    }

    /// The interface on which the program has lately passed a datagram with this tuple to the proxy (`note_client` in `bpf/quic.h`).
    pub(crate) fn client_interface(&self, index_key: &[u64; 10], tuple: &Tuple) -> Option<u32> {
        let hash = hash(index_key, tuple);
        let entry = self.recent_clients.get(&u32::try_from(hash >> 48).ok()?, 0).ok()?;
        let cached = u32::try_from(entry ^ (hash >> 16 << 32)).ok();
        (cached.filter(|ifindex| *ifindex != 0)).or_else(|| Some(self.watch(tuple)?.ifindex))
    }

    pub(crate) fn set_connection_ids(&self, flow_id: u64, ids: Option<QuicIds>) -> Result<(), MapError> {
        let mut map = self.connection_ids.lock().unwrap_or_else(PoisonError::into_inner);
        match ids {
            Some(ids) => map.insert(&flow_id, &ids, 0),
            None => map.remove(&flow_id),
        }
    }
}

/// `index_key` in `bpf/flows.h`.
fn hash(index_key: &[u64; 10], tuple: &Tuple) -> u64 {
    let mut words: [u32; 10] = bytemuck::cast(*tuple);
    words[9] = tuple.protocol.into();
    let products = words
        .iter()
        .zip(index_key)
        .map(|(word, key)| key.wrapping_mul((*word).into()));
    products.fold(0, u64::wrapping_add)
}
