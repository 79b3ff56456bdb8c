//! Turns the forwarder's reports into the data plane's counters, access log, watch events and health checks, and into symptoms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_dataplane::core::selection::ConnectFailure;
use guideway_dataplane::{CloseReason, ExternalEvent, ExternalReporter, ExternalSession};
use guideway_forwarding::{Event, Failure, Observer, Reason, Report};
use guideway_model::diagnosis::{Basis, Cause, Counts, Subject};
use guideway_model::node::Protocol;
use guideway_model::plan::ListenerName;
use guideway_model::resource::ForwardingMode;

type Symptoms = BTreeMap<(Arc<ListenerName>, Arc<str>), Counts>;

pub(super) struct Reports {
    reporter: ExternalReporter,
    /// By listener and route, for the forwarded routes of the plan.
    symptoms: Mutex<Symptoms>,
}

impl Reports {
    pub(super) fn new(reporter: ExternalReporter) -> Reports {
        Reports {
            reporter,
            symptoms: Mutex::default(),
        }
    }

    pub(super) fn retain(&self, subjects: &BTreeSet<(ListenerName, String)>) {
        let mut symptoms = self.symptoms();
        let keys = subjects
            .iter()
            .map(|(listener, route)| (Arc::new(listener.clone()), Arc::from(route.as_str())));
        *symptoms = keys
            .map(|key| (key.clone(), symptoms.get(&key).copied().unwrap_or_default()))
            .collect();
    }

    pub(super) fn add_to(&self, all: &mut BTreeMap<Subject, Counts>) {
        for ((listener, route), own) in self.symptoms().iter() {
            let (listener, route) = ((**listener).clone(), route.to_string());
            let sum = all.entry(Subject { listener, route }).or_default();
            sum.seen.iter_mut().zip(own.seen).for_each(|(sum, own)| *sum += own);
            sum.of.iter_mut().zip(own.of).for_each(|(sum, own)| *sum += own);
            sum.endpoints
                .iter_mut()
                .zip(own.endpoints)
                .for_each(|(last, own)| *last = own.or(*last));
            sum.served += own.served;
        }
    }

    fn symptoms(&self) -> MutexGuard<'_, Symptoms> {
        self.symptoms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify(&self, report: &Report) {
        let row = &report.row;
        let was_accepted = match report.event {
            Event::Opened | Event::Resumed => return self.reporter.tell_watchers(row, None),
            Event::Closed(reason) => return self.reporter.tell_watchers(row, Some(close_reason(reason))),
            Event::Connected(_) => true,
            Event::Transferred([_, replies]) if replies > 0 && row.id.protocol == Protocol::Udp => true,
            Event::AttemptFailed(_) | Event::Redispatched(_) => false,
            Event::Transferred(_) | Event::Refused(_) | Event::Released => return,
        };
        if let Some((pool, endpoint)) = report.pool.as_ref().zip(row.endpoint) {
            self.reporter.note_attempt((&row.route, pool), endpoint, was_accepted);
        }
    }
}

impl Observer for Reports {
    fn report(&self, reports: &[Report]) {
        let mut symptoms = self.symptoms();
        let is_same_route = |one: &Report, other: &Report| {
            Arc::ptr_eq(&one.row.listener, &other.row.listener) && Arc::ptr_eq(&one.row.route, &other.row.route)
        };
        for run in reports.chunk_by(is_same_route) {
            if let Some(counts) = symptoms.get_mut(&(Arc::clone(&run[0].row.listener), Arc::clone(&run[0].row.route))) {
                run.iter().for_each(|report| count_symptom(counts, report));
            }
        }
        drop(symptoms);
        reports.iter().for_each(|report| self.notify(report));
        let events = reports
            .iter()
            .filter_map(|report| Some((session(report), event(report)?)));
        self.reporter.count(&events.collect::<Vec<_>>());
    }
}

fn session(report: &Report) -> ExternalSession {
    ExternalSession {
        socket: report.socket,
        listener: Arc::clone(&report.row.listener),
        route: Arc::clone(&report.row.route),
        client: report.row.client,
        local: report.local,
        source: report.source,
        endpoint: report.row.endpoint,
    }
}

fn event(report: &Report) -> Option<ExternalEvent> {
    let row = &report.row;
    let replies = |bytes: u64| (row.id.forwarding() == ForwardingMode::Nat).then_some(bytes);
    Some(match report.event {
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
        },
        Event::Refused(reason) => ExternalEvent::Denied {
            reason: close_reason(reason),
        },
        Event::Resumed => ExternalEvent::Resumed,
        Event::Released => ExternalEvent::Released,
    })
}

fn count_symptom(counts: &mut Counts, report: &Report) {
    let (basis, cause) = match report.event {
        Event::Connected(_) => (Some(Basis::Attempts), None),
        Event::AttemptFailed(failure) | Event::Redispatched(failure) => match failure {
            Failure::Refused => (Some(Basis::Attempts), Some(Cause::ConnectRefused)),
            Failure::TimedOut => (Some(Basis::Attempts), Some(Cause::ConnectTimeout)),
        },
        Event::Opened if report.row.id.protocol == Protocol::Udp => (Some(Basis::Attempts), None),
        Event::Closed(_) => (Some(Basis::Sessions), None),
        Event::Refused(reason) => (Some(Basis::Sessions), cause_of(reason)),
        Event::Opened | Event::Transferred(_) | Event::Resumed | Event::Released => (None, None),
    };
    if let Some(basis) = basis {
        counts.of[basis as usize] += 1;
    }
    if let Some(cause) = cause {
        counts.seen[cause.index()] += 1;
        counts.endpoints[cause.index()] = report.row.endpoint;
    }
    counts.served += u64::from(matches!(report.event, Event::Opened | Event::Resumed));
    counts.served = (counts.served).saturating_sub(matches!(report.event, Event::Closed(_) | Event::Released).into());
}

/// The forwarder names shortages of ports and slots itself.
fn cause_of(refusal: Reason) -> Option<Cause> {
    match refusal {
        Reason::NoEndpoint | Reason::RejectedShare => Some(Cause::NoEndpoints),
        Reason::AclDenied => Some(Cause::ClientsDenied),
        Reason::RateLimited => Some(Cause::RateLimited),
        Reason::ConnectionLimit | Reason::FlowLimit => Some(Cause::SessionLimit),
        Reason::EndpointLimit => Some(Cause::EndpointLimit),
        _ => None,
    }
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
        Reason::RateLimited => CloseReason::RateLimited,
        Reason::ConnectionLimit => CloseReason::ConnectionLimit,
        Reason::EndpointLimit => CloseReason::EndpointLimit,
        Reason::FlowLimit => CloseReason::FlowLimit,
        Reason::PortsExhausted => CloseReason::PortsExhausted,
        Reason::Overload => CloseReason::Overload,
    }
}
