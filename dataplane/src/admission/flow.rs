//! Rate and amplification limits of one UDP flow.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use guideway_model::plan::{Amplification as AmplificationBound, DatagramBounds};

use crate::admission::{ListenerGuard, Permit};
use crate::core::amplification::Amplification;
use crate::core::bucket::Bucket;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::meter::Meter;

/// What a listener says of its flows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    packets: Option<Bucket>,
    bytes: Option<Bucket>,
    amplification: Option<AmplificationBound>,
}

/// What a flow is held to: what its listener says, as of the plan under which the flow was last looked at.
#[derive(Debug)]
pub(crate) struct FlowGuard {
    bounds: Bounds,
    meter: Option<Arc<Meter>>,
    amplification: Option<Amplification>,
    /// Counts the flow until it ends.
    pass: Option<Box<Permit>>,
}

impl Bounds {
    pub(super) fn of(settings: &DatagramBounds) -> Bounds {
        Bounds {
            packets: settings.packets.as_ref().map(Bucket::new),
            bytes: settings.bytes.as_ref().map(Bucket::new),
            amplification: settings.amplification,
        }
    }

    /// Whether what clients send is measured.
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

    /// The guard of a flow that was let in; `None` if there is nothing to hold it to.
    pub(crate) fn of(bounds: &Bounds, pass: Option<Box<Permit>>) -> Option<Box<FlowGuard>> {
        if pass.is_none() && bounds.amplification.is_none() {
            return None;
        }
        Some(Box::new(FlowGuard {
            bounds: *bounds,
            meter: pass.as_ref().and_then(|pass| pass.meter()).map(Arc::clone),
            amplification: bounds.amplification.map(Amplification::new),
            pass,
        }))
    }

    /// The guard of a flow that lives already, under what its listener says now. What the flow has sent and was answered is not
    /// forgotten by that.
    pub(crate) fn renewed(
        earlier: Option<Box<FlowGuard>>,
        listener: &ListenerGuard,
        client: IpAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Option<Box<FlowGuard>> {
        let (pass, known) = earlier.map_or((None, None), |earlier| (earlier.pass, earlier.amplification));
        let mut renewed = FlowGuard::of(&listener.flows, listener.keep(client, pass, shared, now))?;
        if let (Some(amplification), Some(bound)) = (known, listener.flows.amplification) {
            renewed.amplification = Some(amplification.under(bound));
        }
        Some(renewed)
    }

    /// Takes what the client has sent; gives what of it passes: whole datagrams, from the first on.
    pub(crate) fn take(&mut self, place: &Range<usize>, segment: Option<u16>, now: Micros) -> Option<Range<usize>> {
        let passed = match &self.meter {
            Some(meter) => {
                let buckets = (self.bounds.packets.as_ref(), self.bounds.bytes.as_ref());
                let bytes = meter.take(buckets, (place.len(), segment), now)?;
                place.start..place.start + bytes
            }
            None => place.clone(),
        };
        if let Some(amplification) = &mut self.amplification {
            amplification.asked(passed.len());
        }
        Some(passed)
    }

    /// What of an answer passes: whole datagrams, from the first on.
    pub(crate) fn answer(&mut self, place: &Range<usize>, segment: Option<u16>) -> Option<Range<usize>> {
        let passed = match &mut self.amplification {
            Some(amplification) => place.start..place.start + amplification.answer(place.len(), segment),
            None => place.clone(),
        };
        (!passed.is_empty() || place.is_empty()).then_some(passed)
    }
}
