//! Rate and amplification limits of one UDP flow.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use guideway_plan::plan::{Amplification as AmplificationBound, DatagramBounds};

use crate::admission::{ListenerGuard, Permit};
use crate::core::amplification::Amplification;
use crate::core::bucket::Bucket;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::meter::Meter;

/// A listener's datagram limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    packets: Option<Bucket>,
    bytes: Option<Bucket>,
    amplification: Option<AmplificationBound>,
}

/// A flow's limits as of its last refresh.
#[derive(Debug)]
pub(crate) struct FlowGuard {
    bounds: Bounds,
    meter: Option<Arc<Meter>>,
    amplification: Option<Amplification>,
    /// Counts the flow until it ends.
    permit: Option<Box<Permit>>,
}

impl Bounds {
    pub(super) fn of(settings: &DatagramBounds) -> Bounds {
        Bounds {
            packets: settings.packets.as_ref().map(Bucket::new),
            bytes: settings.bytes.as_ref().map(Bucket::new),
            amplification: settings.amplification,
        }
    }

    /// Whether client datagrams are rate-limited.
    pub(super) fn are_metered(&self) -> bool {
        self.packets.is_some() || self.bytes.is_some()
    }
}

impl FlowGuard {
    /// The state of its amplification limit, for an in-place upgrade.
    pub(crate) fn amplification_counters(&self) -> Option<(u64, u64, u32, bool)> {
        self.amplification.as_ref().map(Amplification::counters)
    }

    pub(crate) fn restore_amplification(&mut self, counters: (u64, u64, u32, bool)) {
        if let Some(amplification) = &mut self.amplification {
            amplification.restore(counters);
        }
    }

    /// The limits of an admitted flow; `None` if there are none.
    pub(crate) fn of(bounds: &Bounds, permit: Option<Box<Permit>>) -> Option<Box<FlowGuard>> {
        if permit.is_none() && bounds.amplification.is_none() {
            return None;
        }
        Some(Box::new(FlowGuard {
            bounds: *bounds,
            meter: permit.as_ref().and_then(|permit| permit.meter()).map(Arc::clone),
            amplification: bounds.amplification.map(Amplification::new),
            permit,
        }))
    }

    /// Applies a listener's new limits to an existing flow, keeping its amplification counters.
    pub(crate) fn renewed(
        earlier: Option<Box<FlowGuard>>,
        listener: &ListenerGuard,
        client: IpAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Option<Box<FlowGuard>> {
        let (permit, known) = earlier.map_or((None, None), |earlier| (earlier.permit, earlier.amplification));
        let mut renewed = FlowGuard::of(&listener.flows, listener.keep(client, permit, shared, now))?;
        if let (Some(amplification), Some(bound)) = (known, listener.flows.amplification) {
            renewed.amplification = Some(amplification.under(bound));
        }
        Some(renewed)
    }

    /// Applies the rate limit to client datagrams; returns the range of the leading ones that pass.
    pub(crate) fn take(&mut self, range: &Range<usize>, segment: Option<u16>, now: Micros) -> Option<Range<usize>> {
        let passed = match &self.meter {
            Some(meter) => {
                let buckets = (self.bounds.packets.as_ref(), self.bounds.bytes.as_ref());
                let bytes = meter.take(buckets, (range.len(), segment), now)?;
                range.start..range.start + bytes
            }
            None => range.clone(),
        };
        if let Some(amplification) = &mut self.amplification {
            amplification.asked(passed.len());
        }
        Some(passed)
    }

    /// Applies the amplification limit to replies; returns the range of the leading ones that pass.
    pub(crate) fn answer(&mut self, range: &Range<usize>, segment: Option<u16>) -> Option<Range<usize>> {
        let passed = match &mut self.amplification {
            Some(amplification) => range.start..range.start + amplification.answer(range.len(), segment),
            None => range.clone(),
        };
        (!passed.is_empty() || range.is_empty()).then_some(passed)
    }
}
