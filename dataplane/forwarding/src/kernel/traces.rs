//! The maps of packet traces (`bpf/trace.h`).

use aya::maps::{Array, Map, MapData, MapError, RingBuf};

use crate::abi::{TraceCount, TraceEvent, TraceFilter};

pub(crate) struct TraceMaps {
    filters: Array<MapData, TraceFilter>,
    counts: Array<MapData, TraceCount>,
    events: RingBuf<MapData>,
}

impl TraceMaps {
    pub(super) fn new(filters: Map, counts: Map, events: Map) -> Result<TraceMaps, MapError> {
        Ok(TraceMaps {
            filters: filters.try_into()?,
            counts: counts.try_into()?,
            events: events.try_into()?,
        })
    }

    pub(crate) fn set_filter(&mut self, index: u32, filter: TraceFilter) -> Result<(), MapError> {
        self.filters.set(index, &filter, 0)
    }

    /// The counts of all traces that have had this index.
    pub(crate) fn count(&self, index: u32) -> Result<TraceCount, MapError> {
        self.counts.get(&index, 0)
    }

    pub(crate) fn next_event(&mut self) -> Option<TraceEvent> {
        bytemuck::try_pod_read_unaligned(&self.events.next()?).ok()
    }
}
