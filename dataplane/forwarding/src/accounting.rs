//! Reports forwarded sessions to the metrics, statistics, watches, traces and access log that the proxy also uses.

use std::sync::Arc;

use guideway_accounting::{Accounting, CloseReason, ConnectFailure, ExternalEvent, ExternalSession, Tracer};
use guideway_plan::trace::{Step, TraceEvent};

use crate::session::{Event, Failure, Observer, Reason, Report};

impl Observer for Accounting {
    fn report(&self, reports: &[Report]) {
        let (is_traced, mut batch) = (self.tracer().is_active(), self.external_batch());
        for report in reports {
            for &event in &report.events {
                if is_traced {
                    trace(self.tracer(), report, event);
                }
                let reason = match event {
                    // Watchers know a session that has kept the proxy's ID.
                    Event::Resumed if report.row.id.is_proxied_connection() => continue,
                    Event::Opened | Event::Resumed => None,
                    Event::Closed(reason) => Some(close_reason(reason)),
                    _ => continue,
                };
                self.publish(reason, || Some(report.row.clone()));
            }
            let samples = report.measurements.iter().copied().map(ExternalEvent::Measured);
            let events = report.events.iter().filter_map(|event| external_event(report, *event));
            batch.count(&session(report), samples.chain(events));
        }
        batch.finish();
    }
}

/// Traces what no packet shows.
fn trace(tracer: &Tracer, report: &Report, event: Event) {
    let row = &report.row;
    if !tracer.covers(row.id.protocol, row.client.ip(), report.local.port()) {
        return;
    }
    let step = match event {
        Event::Closed(reason) => Step::Closed(close_reason(reason).as_str().to_owned()),
        Event::Redispatched(Failure::TimedOut) | Event::AttemptFailed(Failure::TimedOut) => {
            Step::ConnectFailed(ConnectFailure::TimedOut.as_str().to_owned())
        }
        // The proxy traces its handovers.
        Event::Resumed if !row.id.is_proxied_connection() => Step::Resumed,
        Event::Released => Step::Released,
        _ => return,
    };
    tracer.record(&TraceEvent {
        unix_us: Tracer::unix_us(),
        protocol: row.id.protocol,
        client: row.client,
        to: report.local,
        listener: Some(Arc::clone(&row.listener)),
        route: Some(Arc::clone(&row.route)).filter(|route| !route.is_empty()),
        mode: Some(row.forwarding()),
        packet: None,
        endpoint: row.endpoint,
        step,
    });
}

fn session(report: &Report) -> ExternalSession<'_> {
    ExternalSession {
        id: report.row.endpoint.map(|_| (report.row.id, report.row.uid)),
        socket: report.socket,
        listener: &report.row.listener,
        route: &report.row.route,
        client: report.row.client,
        local: report.local,
        source: report.source,
        endpoint: report.row.endpoint,
        labels: report.labels.as_deref(),
    }
}

fn external_event(report: &Report, event: Event) -> Option<ExternalEvent> {
    let row = &report.row;
    let replies = |bytes: u64| report.counts_replies.then_some(bytes);
    Some(match event {
        Event::Opened => ExternalEvent::Opened,
        Event::Connected(took) => ExternalEvent::Connected { took: took? },
        // The session's end counts it.
        Event::AttemptFailed(_) => return None,
        Event::Redispatched(Failure::Refused) => ExternalEvent::Redispatched(ConnectFailure::Refused),
        Event::Redispatched(Failure::TimedOut) => ExternalEvent::Redispatched(ConnectFailure::TimedOut),
        Event::Transferred([to_endpoint, to_client]) => ExternalEvent::Transferred {
            to_endpoint,
            to_client: replies(to_client),
        },
        Event::Closed(reason) => ExternalEvent::Closed {
            reason: close_reason(reason),
            duration: row.age,
            to_endpoint: row.bytes[0],
            to_client: replies(row.bytes[1]),
            performance: report.performance,
        },
        Event::Refused(reason) => ExternalEvent::Denied {
            reason: close_reason(reason),
        },
        Event::Unreachable | Event::Answered => return None,
        Event::Resumed => ExternalEvent::Resumed,
        Event::Released => ExternalEvent::Released,
    })
}

fn close_reason(reason: Reason) -> CloseReason {
    match reason {
        Reason::ClientFin => CloseReason::ClientFin,
        Reason::BackendFin => CloseReason::BackendFin,
        Reason::ClientRst => CloseReason::ClientRst,
        Reason::BackendRst => CloseReason::BackendRst,
        Reason::IdleTimeout => CloseReason::IdleTimeout,
        Reason::MaxDuration => CloseReason::MaxDuration,
        Reason::ConnectFailed => CloseReason::ConnectFailed,
        Reason::RepliesDone => CloseReason::RepliesDone,
        Reason::EndpointGone => CloseReason::EndpointGone,
        Reason::ListenerClosed => CloseReason::ListenerClosed,
        Reason::Drained => CloseReason::Drained,
        Reason::EndpointDown => CloseReason::EndpointDown,
        Reason::Killed => CloseReason::Killed,
        Reason::NoEndpoint => CloseReason::NoEndpoint,
        Reason::RejectedShare => CloseReason::RejectedShare,
        Reason::AclDenied => CloseReason::AclDenied,
        Reason::Banned => CloseReason::Banned,
        Reason::Rebalanced => CloseReason::Rebalanced,
        Reason::ClientPortConflict => CloseReason::ClientPortConflict,
        Reason::RateLimited => CloseReason::RateLimited,
        Reason::ConnectionLimit => CloseReason::ConnectionLimit,
        Reason::EndpointLimit => CloseReason::EndpointLimit,
        Reason::FlowLimit => CloseReason::FlowLimit,
        Reason::PortsExhausted => CloseReason::PortsExhausted,
        Reason::Overload => CloseReason::Overload,
        Reason::NodeShutdown => CloseReason::NodeShutdown,
        Reason::EndNotSeen => CloseReason::EndNotSeen,
    }
}
