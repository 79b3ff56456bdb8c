//! Enforces the node's leases on single writers: holds new sessions, and pauses or closes established ones.
//!
//! A paused session treats its endpoint's socket as full, so the client's data waits as it does for a slow receiver. Such sessions stay out
//! of io_uring, where a send would run some time after the check.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::lease::{self, Access, WriterLease, WriterLeases};
use rustix::event::epoll::EventFlags;

use crate::core::close_reason::CloseReason;
use crate::core::selection::{Attempt, GONE};
use crate::core::session::{Event, Side, State};
use crate::core::slab::Key;
use crate::listener::settings::SessionSettings;
use crate::tcp::interest::Interest;
use crate::tcp::record::{Ready, Record};
use crate::tcp::sessions::Sessions;

/// How long a new session waits for the next plan, if its pool has lost its lease. The leases change just before the plan.
const PLAN_DELAY: Duration = Duration::from_secs(1);

/// One worker's copy of the leases.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_pool: Arc<WriterLeases>,
    /// Held and paused sessions. Those that have closed are dropped with the next update.
    waiting: BTreeSet<Key>,
    /// Whether to look at them at the end of the round.
    is_due: bool,
}

impl Leases {
    pub(super) fn is_used(&self) -> bool {
        !self.by_pool.is_empty()
    }

    /// Whether a session needs a lease.
    pub(super) fn covers(&self, record: &Record) -> bool {
        record.session_settings.needs_lease || self.of(record).is_some()
    }

    /// Whether a session's endpoint has ceased to be the writer.
    pub(super) fn is_deposed(&self, record: &Record) -> bool {
        self.access(record) == Access::Close
    }

    /// Pauses a session that may not send to this side.
    pub(super) fn enforce<'a>(&mut self, key: Key, record: &'a mut Record, to: Side) -> &'a mut Record {
        if to == Side::Endpoint && (self.is_used() || record.session_settings.needs_lease) && record.dial.is_none() {
            let access = self.access(record);
            if let Some(port) = record.endpoint.as_mut().filter(|_| access != Access::Pass) {
                port.ready.clear(Ready::WRITABLE);
                self.waiting.insert(key);
                self.is_due |= access == Access::Close;
            }
        }
        record
    }

    /// Returns whether the session was waiting.
    pub(super) fn stop_waiting(&mut self, key: Key) -> bool {
        self.waiting.remove(&key)
    }

    fn of(&self, record: &Record) -> Option<&WriterLease> {
        self.by_pool.get(&record.session_settings.pool)
    }

    /// Reads the clock itself, because the process may have been frozen since the round began.
    fn access(&self, record: &Record) -> Access {
        let Some(endpoint) = record.stats.endpoint.as_ref().filter(|_| self.covers(record)) else {
            return Access::Pass;
        };
        let lease = lease::of_session(&self.by_pool, record.session_settings.pool, endpoint.address);
        lease.map_or(Access::Close, |lease| lease.access(endpoint.address, Instant::now()))
    }
}

impl Sessions {
    /// Takes the latest leases. A new plan may also have the writer that held sessions wait for.
    pub(crate) fn update_leases(&mut self) {
        let before = std::mem::replace(&mut self.leases.by_pool, self.shared.writer_leases.load_full());
        if !Arc::ptr_eq(&before, &self.leases.by_pool) && !lease::have_same_writers(&before, &self.leases.by_pool) {
            self.review_leased(&before);
        }
        self.leases.is_due = !self.leases.waiting.is_empty();
    }

    /// Marks the sessions whose route has got a single writer since they began, and queues those that must end.
    fn review_leased(&mut self, before: &WriterLeases) {
        // The old settings are kept, so that no others get their address meanwhile.
        let mut marked = BTreeMap::new();
        for index in 0..self.records.slots() {
            let Some((key, record)) = self.records.key(index).zip(self.records.tenant_mut(index)) else {
                continue;
            };
            let settings = &record.session_settings;
            if !settings.needs_lease && (self.leases.covers(record) || before.contains_key(&settings.pool)) {
                let (_, leased) = marked.entry(Rc::as_ptr(settings)).or_insert_with(|| {
                    let leased = SessionSettings {
                        needs_lease: true,
                        ..**settings
                    };
                    (Rc::clone(settings), Rc::new(leased))
                });
                record.session_settings = Rc::clone(leased);
            }
            if record.dial.is_none() && self.leases.is_deposed(record) {
                self.leases.waiting.insert(key);
            }
        }
    }

    /// Continues or ends the sessions that wait for a lease.
    pub(crate) fn resume_leased(&mut self) {
        while std::mem::take(&mut self.leases.is_due) {
            for key in std::mem::take(&mut self.leases.waiting) {
                let event = self.resume_one(key);
                self.handle_event_if_any(key, event);
            }
        }
    }

    fn resume_one(&mut self, key: Key) -> Option<Event> {
        let record = self.records.get_mut(key)?;
        if record.machine.state() == State::Dialing {
            let attempt = record.dial.as_ref()?.attempt;
            return self.connect(key, attempt);
        }
        match self.leases.access(record) {
            Access::Close => return Some(Event::Killed(CloseReason::EndpointDown)),
            Access::Pause => drop(self.leases.waiting.insert(key)),
            Access::Pass => self.ready(key, Side::Endpoint, EventFlags::OUT),
        }
        None
    }

    /// Continues with the attempt to make now, or holds the session until this node has a lease on a writer.
    pub(super) fn await_writer(&mut self, key: Key, attempt: Attempt) -> ControlFlow<Option<Event>, Attempt> {
        let needs_writer = |record: &Record| attempt.entry == GONE || self.leases.covers(record);
        if !self.records.get(key).is_some_and(needs_writer) {
            return ControlFlow::Continue(attempt);
        }
        match self.select_writer(key, attempt) {
            Some(Ok(attempt)) => ControlFlow::Continue(attempt),
            Some(Err(reason)) => ControlFlow::Break(Some(Event::Killed(reason))),
            None => ControlFlow::Break(None),
        }
    }

    /// `None` if the session waits, or has ended.
    fn select_writer(&mut self, key: Key, attempt: Attempt) -> Option<Result<Attempt, CloseReason>> {
        self.watch(key, Interest::Read);
        let (now, record) = (self.clock.now(), self.records.get_mut(key)?);
        record.dial.as_mut()?.attempt = attempt;
        let attempt = match record.first_attempt(&self.shared, now)? {
            Ok(attempt) => attempt,
            refusal @ Err(_) => return Some(refusal),
        };
        let pool = record.dial.as_ref()?.listener_state.pool()?;
        let lease = self.leases.by_pool.get(&pool.number);
        let may_pass = |endpoint| match lease::of_session(&self.leases.by_pool, pool.number, endpoint) {
            _ if lease.is_none() && !pool.has_single_writer => true,
            found => found.is_some_and(|lease| lease.target(Instant::now()) == Some(endpoint)),
        };
        if pool.address(attempt.entry).is_some_and(may_pass) {
            return Some(Ok(attempt));
        }
        let hold = (lease.map(|lease| lease.hold)).or(pool.has_single_writer.then_some(PLAN_DELAY));
        if hold.is_none_or(|hold| now.since(record.stats.opened) >= hold) {
            return Some(Err(CloseReason::NoEndpoint));
        }
        record.stats.dialed = now;
        self.timers.arm_connect(&mut self.records, key);
        self.leases.waiting.insert(key);
        None
    }
}
