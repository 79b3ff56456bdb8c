//! Feeds the forwarder's reports to passive health checks, the diagnosis and the desired pins.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use guideway_dataplane::{ExternalReporter, FlowOutcome};
use guideway_forwarding::{Event, Failure, Observer, PinMove, Reason, Report};
use guideway_plan::diagnosis::{Basis, Cause, Counts, Subject};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Entry, ListenerName, Pool};
use guideway_resources::resource::ForwardingMode;
use tokio::sync::Notify;

/// A listener and a route.
type Key = (Arc<ListenerName>, Arc<str>);

/// `None` until the route has had a session.
type FailureCounts = BTreeMap<Key, Option<Box<Counts>>>;

pub(super) struct Reports {
    reporter: ExternalReporter,
    /// By listener and route, for the forwarded routes of the plan.
    symptoms: Mutex<FailureCounts>,
    /// Wakes the pulls that wait while the forwarder is idle.
    pub(super) activity: Notify,
}

impl Reports {
    pub(super) fn new(reporter: ExternalReporter) -> Reports {
        Reports {
            reporter,
            symptoms: Mutex::default(),
            activity: Notify::new(),
        }
    }

    pub(super) fn retain(&self, subjects: BTreeSet<Key>) {
        let mut symptoms = self.failure_counts();
        let kept = subjects.into_iter().map(|key| {
            let counts = symptoms.get_mut(&key).and_then(Option::take);
            (key, counts)
        });
        *symptoms = kept.collect();
    }

    pub(super) fn add_to(&self, all: &mut BTreeMap<Subject, Counts>) {
        for ((listener, route), own) in self.failure_counts().iter() {
            let Some(own) = own else { continue };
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

    fn failure_counts(&self) -> MutexGuard<'_, FailureCounts> {
        self.symptoms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_outcome(&self, report: &Report, event: Event) {
        let row = &report.row;
        let Some((pool, endpoint)) = report.pool.as_ref().zip(row.endpoint) else {
            return;
        };
        let route = (&row.route, pool);
        let note = |outcome| self.reporter.note_flow(route, endpoint, outcome);
        match (row.id.protocol, event) {
            (Protocol::Tcp, Event::Connected(_)) => self.reporter.note_attempt(route, endpoint, true),
            (Protocol::Tcp, Event::AttemptFailed(_) | Event::Redispatched(_)) => {
                self.reporter.note_attempt(route, endpoint, false)
            }
            (Protocol::Udp, Event::Opened) if row.packets[1] == 0 && sees_replies(report, pool, endpoint) => {
                note(FlowOutcome::Opened(row.client));
            }
            (Protocol::Udp, Event::Transferred([_, (1..)]) | Event::Answered) => {
                note(FlowOutcome::Replied);
                note(FlowOutcome::Succeeded);
            }
            (Protocol::Udp, Event::Unreachable) => note(FlowOutcome::Refused(row.client)),
            _ => {}
        }
    }
}

/// Whether the endpoint is expected to answer a UDP flow, through a node.
fn sees_replies(report: &Report, pool: &Pool, endpoint: SocketAddr) -> bool {
    let entry = pool
        .entry(endpoint)
        .and_then(|entry| pool.entries.get(usize::from(entry)));
    let is_two_way = matches!(entry, Some(Entry::Endpoint { upstream, .. }) if !upstream.settings.udp.one_way);
    is_two_way && report.row.forwarding() == ForwardingMode::Nat
}

impl Observer for Reports {
    fn on_activity(&self) {
        self.activity.notify_waiters();
    }

    fn on_scanned(&self) {
        self.reporter.note_scan();
    }

    fn move_pins(&self, moves: &[PinMove]) {
        for change in moves {
            match *change {
                PinMove::Hold(key, endpoint) => self.reporter.move_pin(key, None, Some(endpoint)),
                PinMove::Release(key, endpoint) => self.reporter.move_pin(key, Some(endpoint), None),
                PinMove::Replace(replacement) => self.reporter.replace_pin(replacement),
            }
        }
    }

    fn report(&self, reports: &[Report]) {
        let mut symptoms = self.failure_counts();
        let is_same_route = |one: &Report, other: &Report| {
            Arc::ptr_eq(&one.row.listener, &other.row.listener) && Arc::ptr_eq(&one.row.route, &other.row.route)
        };
        for run in reports.chunk_by(is_same_route) {
            if let Some(counts) = symptoms.get_mut(&(Arc::clone(&run[0].row.listener), Arc::clone(&run[0].row.route))) {
                let counts = counts.get_or_insert_default();
                events(run).for_each(|(report, event)| count_failure(counts, report, event));
            }
        }
        drop(symptoms);
        events(reports).for_each(|(report, event)| self.note_outcome(report, event));
    }
}

fn events(reports: &[Report]) -> impl Iterator<Item = (&Report, Event)> {
    (reports.iter()).flat_map(|report| report.events.iter().map(move |event| (report, *event)))
}

fn count_failure(counts: &mut Counts, report: &Report, event: Event) {
    let (basis, cause) = match event {
        Event::Connected(_) => (Some(Basis::Attempts), None),
        Event::AttemptFailed(failure) | Event::Redispatched(failure) => match failure {
            Failure::Refused => (Some(Basis::Attempts), Some(Cause::ConnectRefused)),
            Failure::TimedOut => (Some(Basis::Attempts), Some(Cause::ConnectTimeout)),
        },
        Event::Opened if report.row.id.protocol == Protocol::Udp => (Some(Basis::Attempts), None),
        Event::Closed(reason) => (
            Some(Basis::Sessions),
            has_hung_up(report, reason).then_some(Cause::EndpointHangsUp),
        ),
        Event::Refused(reason) => (Some(Basis::Sessions), cause_of(reason)),
        Event::Opened
        | Event::Transferred(_)
        | Event::Resumed
        | Event::Released
        | Event::Unreachable
        | Event::Answered => (None, None),
    };
    if let Some(basis) = basis {
        counts.of[basis as usize] += 1;
    }
    if let Some(cause) = cause {
        counts.seen[cause.index()] += 1;
        counts.endpoints[cause.index()] = report.row.endpoint;
    }
    counts.served += u64::from(matches!(event, Event::Opened | Event::Resumed));
    counts.served = (counts.served).saturating_sub(matches!(event, Event::Closed(_) | Event::Released).into());
}

/// Whether the endpoint has accepted a connection and ended it without a byte. The client may have answered that with a reset.
fn has_hung_up(report: &Report, reason: Reason) -> bool {
    let is_silent = report.counts_replies && report.row.bytes[1] == 0;
    is_silent && report.has_endpoint_ended_first && !matches!(reason, Reason::ConnectFailed | Reason::EndNotSeen)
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
