//! Counts response times, round-trip times and retransmissions, for the statistics and for an endpoint's metrics.

use std::cell::OnceCell;
use std::rc::Rc;

use metrics::{Histogram, Label};

use super::labels::endpoint_labels;
use super::{Counters, EndpointCounters, ListenerCounters};
use crate::measurement::Measurement;
use crate::metrics::{RESPONSE_TIME, RETRANSMITS, ROUND_TRIP_TIME};
use crate::traffic::timings::Timings;

const SIDES: [&str; 2] = ["client", "endpoint"];

/// An endpoint's histograms, each registered with its first sample.
#[derive(Debug, Default)]
pub(super) struct Histograms([OnceCell<Histogram>; 3]);

impl<H> Counters<H> {
    /// Counts a sample of a session.
    #[inline]
    pub fn measured(
        &mut self,
        listener: &Rc<ListenerCounters>,
        endpoint: &Rc<EndpointCounters<H>>,
        measurement: Measurement,
    ) {
        listener.traffic.count(|delta| delta.timings.add(measurement));
        endpoint.traffic.count(|delta| delta.timings.add(measurement));
        self.mark(listener);
        self.mark_endpoint(endpoint);
    }
}

impl<H> EndpointCounters<H> {
    pub(super) fn flush_timings(&self, timings: &Timings) {
        let labels = |side: Option<usize>| {
            let mut labels = endpoint_labels(&self.names.route, self.address);
            labels.extend(side.map(|side| Label::from_static_parts("side", SIDES[side])));
            labels
        };
        let is_first =
            [0, 1, 2].map(|kind| self.histograms.0[kind].get().is_none() && !timings.samples[kind].is_empty());
        for (kind, samples) in timings
            .samples
            .iter()
            .enumerate()
            .filter(|(_, samples)| !samples.is_empty())
        {
            let histogram = self.histograms.0[kind].get_or_init(|| match kind.checked_sub(1) {
                None => metrics::histogram!(RESPONSE_TIME.name, labels(None)),
                side => metrics::histogram!(ROUND_TRIP_TIME.name, labels(side)),
            });
            samples
                .iter()
                .for_each(|micros| histogram.record(f64::from(*micros) / 1e6));
        }
        // It starts at zero with the first round-trip time, so that `rate` sees the first retransmission.
        for (side, count) in timings
            .retransmits
            .into_iter()
            .enumerate()
            .filter(|(side, count)| *count > 0 || is_first[1 + side])
        {
            metrics::counter!(RETRANSMITS.name, labels(Some(side))).increment(count);
        }
    }
}
