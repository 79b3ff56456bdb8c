//! The maps that the proxy's workers read without the forwarder's lock.

use aya::maps::{HashMap, Map, MapData, MapError};

use crate::abi::{LastSegment, Tuple};

pub(crate) struct Lookups {
    flow_index: HashMap<MapData, u64, u32>,
    last_segments: HashMap<MapData, Tuple, LastSegment>,
}

impl Lookups {
    pub(super) fn new(flow_index: Map, last_segments: Map) -> Result<Lookups, MapError> {
        Ok(Lookups {
            flow_index: flow_index.try_into()?,
            last_segments: last_segments.try_into()?,
        })
    }

    /// Whether a flow has this tuple. The hash is that of `index_key` in `bpf/flows.h`.
    pub(crate) fn has_flow(&self, index_key: &[u64; 10], tuple: &Tuple) -> bool {
        let mut words: [u32; 10] = bytemuck::cast(*tuple);
        words[9] = tuple.protocol.into();
        let products = words
            .iter()
            .zip(index_key)
            .map(|(word, key)| key.wrapping_mul((*word).into()));
        self.flow_index.get(&products.fold(0, u64::wrapping_add), 0).is_ok()
    }

    pub(crate) fn last_segment(&self, tuple: &Tuple) -> Option<LastSegment> {
        self.last_segments.get(tuple, 0).ok()
    }
}
