//! The events that only traffic statistics count, and no metric.

use std::rc::Rc;
use std::time::Duration;

use super::{Counters, EndpointCounters, ListenerCounters};
use crate::side::Side;
use crate::traffic::closed::ClosedRecord;

impl<H> Counters<H> {
    /// A session of the listener has ended; `endpoint` is the last one that it tried.
    pub fn record(
        &mut self,
        listener: &Rc<ListenerCounters>,
        endpoint: Option<&Rc<EndpointCounters<H>>>,
        record: ClosedRecord,
    ) {
        let (reason, protocol) = (record.reason, record.protocol);
        if let Some(endpoint) = endpoint {
            // A failed attempt is an error of the endpoint already.
            endpoint
                .traffic
                .count(|delta| delta.closed(reason, protocol, record.connected));
            self.mark_endpoint(endpoint);
        }
        listener.traffic.count(|delta| delta.closed(reason, protocol, true));
        listener.traffic.record(record);
        self.mark(listener);
    }

    /// A datagram could not open a flow.
    pub fn rejected(&mut self, listener: &Rc<ListenerCounters>, record: ClosedRecord) {
        listener.traffic.count(|delta| delta.totals.sessions += 1);
        self.record(listener, None, record);
    }

    /// An endpoint has accepted a connection `took` after the attempt began.
    pub fn attempt_succeeded(
        &mut self,
        listener: &Rc<ListenerCounters>,
        endpoint: &Rc<EndpointCounters<H>>,
        took: Duration,
    ) {
        listener.traffic.count(|delta| delta.connected(took));
        endpoint.traffic.count(|delta| delta.connected(took));
        self.mark(listener);
        self.mark_endpoint(endpoint);
    }

    /// The listener's side of [`Counters::connect_failed`].
    pub fn attempt_failed(&mut self, listener: &Rc<ListenerCounters>) {
        listener.traffic.count(|delta| delta.totals.connect_failures += 1);
        self.mark(listener);
    }

    /// A session gives up on this endpoint and tries another.
    pub fn redispatched_from(&mut self, endpoint: &Rc<EndpointCounters<H>>) {
        endpoint.traffic.count(|delta| delta.totals.retries += 1);
        self.mark_endpoint(endpoint);
    }

    /// The endpoint's side of [`Counters::relayed`].
    pub fn relayed_at(&mut self, endpoint: &Rc<EndpointCounters<H>>, from: Side, bytes: u64) {
        endpoint
            .traffic
            .count(|delta| delta.totals.bytes[from.index()] += bytes);
        self.mark_endpoint(endpoint);
    }

    /// The endpoint has more open sessions, or fewer.
    pub(crate) fn shift_active_at(&mut self, endpoint: &Rc<EndpointCounters<H>>, change: i64) {
        endpoint.traffic.count(|delta| delta.totals.active += change);
        self.mark_endpoint(endpoint);
    }
}
