//! The stream of session open and close events.
//!
//! All watchers share one ring buffer, which is filled only while there is a watcher; otherwise an event costs one
//! atomic load. When it is full the oldest events are dropped, and a slow watcher learns how many it missed.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_plan::fair::Reserve;
use guideway_plan::session::SessionRow;
use metrics::Counter;

use crate::close_reason::CloseReason;

/// Events kept for watchers that fall behind.
const CAPACITY: usize = 16_384;

/// What happened to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// Its endpoint accepted it; a UDP flow has begun.
    Opened(SessionRow),
    /// The session closed, whether or not it had connected.
    Closed(SessionRow, CloseReason),
}

/// The events since a watcher's last read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionEventBatch {
    /// The events, oldest first.
    pub events: Vec<SessionEvent>,
    /// The number of earlier events that were lost.
    pub missed: u64,
    /// The sequence number to read from next.
    pub next: u64,
}

/// A subscription to open and close events, active until dropped.
#[derive(Debug)]
pub struct SessionWatch {
    watch: Arc<Watch>,
    missed: Counter,
    next: u64,
}

/// The event buffer shared by all watchers.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    watchers: AtomicUsize,
    ring: Mutex<Ring>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Ring {
    events: VecDeque<SessionEvent>,
    /// The sequence number of the oldest event.
    first: u64,
    /// So that a burst in one namespace does not end the watches of another.
    displaced: Reserve<Arc<SessionEvent>>,
}

impl Watch {
    #[inline]
    pub(crate) fn has_watchers(&self) -> bool {
        self.watchers.load(Ordering::Relaxed) > 0
    }

    /// Appends an event and wakes the watchers.
    pub(crate) fn publish(&self, event: SessionEvent) {
        let mut ring = self.ring();
        ring.push(event);
        drop(ring);
        self.changed.notify_all();
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ring {
    fn push(&mut self, event: SessionEvent) {
        if self.events.len() == CAPACITY
            && let Some(oldest) = self.events.pop_front().map(Arc::new)
        {
            let (SessionEvent::Opened(row) | SessionEvent::Closed(row, _)) = &*oldest;
            (self.displaced).push(row.namespace(), self.first, 0, Arc::clone(&oldest));
            self.first += 1;
        }
        self.events.push_back(event);
    }

    fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    /// At most `max` events from number `from` on.
    fn since(&self, from: u64, max: usize) -> SessionEventBatch {
        let missed = self.first.saturating_sub(from);
        let skipped = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let events: Vec<SessionEvent> = self.events.iter().skip(skipped).take(max).cloned().collect();
        let next = from.max(self.first) + events.len() as u64;
        SessionEventBatch { events, missed, next }
    }

    fn numbered(&self, from: u64, max: usize, namespace: Option<&str>) -> Option<(Vec<(u64, SessionEvent)>, u64)> {
        let mut events = Vec::new();
        if from < self.first {
            let displaced = self.displaced.since(namespace?, from)?;
            events.extend(displaced.map(|(number, event)| (number, SessionEvent::clone(event))));
        }
        let from = from.max(self.first);
        let watched = self.since(from, max);
        events.extend((from..).zip(watched.events));
        Some((events, watched.next))
    }

    /// Discards the buffer when the last watcher leaves. Skips a sequence number, so that a resuming watcher sees the
    /// gap.
    fn reset(&mut self) {
        self.first = self.end() + 1;
        self.events = VecDeque::new();
        self.displaced = Reserve::starting_at(self.first);
    }
}

impl SessionWatch {
    pub(crate) fn new(watch: &Arc<Watch>, missed: Counter) -> SessionWatch {
        let ring = watch.ring();
        watch.watchers.fetch_add(1, Ordering::Relaxed);
        SessionWatch {
            watch: Arc::clone(watch),
            missed,
            next: ring.end(),
        }
    }

    /// Returns up to `max` new events, blocking up to `timeout` for the first.
    pub fn wait(&mut self, max: usize, timeout: Duration) -> SessionEventBatch {
        let watch = &self.watch;
        let next = self.next;
        let waited = watch
            .changed
            .wait_timeout_while(watch.ring(), timeout, |ring| ring.end() <= next);
        let (ring, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let watched = ring.since(self.next, max);
        drop(ring);
        self.next = watched.next;
        self.missed.increment(watched.missed);
        watched
    }

    /// The number of the next event that will happen.
    pub fn end(&self) -> u64 {
        self.watch.ring().end()
    }

    /// Returns up to `max` events from a sequence number, for callers with their own cursor. A future number returns
    /// none.
    pub fn since(&self, from: u64, max: usize) -> SessionEventBatch {
        let watched = self.watch.ring().since(from, max);
        self.missed.increment(watched.missed);
        watched
    }

    /// As [`SessionWatch::since`], with each event's number and the number to read from next. Returns `None` if an event is lost: one of
    /// `namespace`, or any without a namespace. The namespace's displaced events do not count toward `max`.
    pub fn numbered(&self, from: u64, max: usize, namespace: Option<&str>) -> Option<(Vec<(u64, SessionEvent)>, u64)> {
        let ring = self.watch.ring();
        let events = ring.numbered(from, max, namespace);
        if events.is_none() {
            self.missed.increment(ring.first - from);
        }
        events
    }
}

impl Drop for SessionWatch {
    fn drop(&mut self) {
        let watch = &self.watch;
        let mut ring = watch.ring();
        if watch.watchers.fetch_sub(1, Ordering::Relaxed) == 1 {
            ring.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use guideway_plan::node::Protocol;
    use guideway_plan::plan::ListenerName;
    use guideway_plan::session::{LocalSessionId, SessionState};

    use super::*;

    fn event(number: u32) -> SessionEvent {
        SessionEvent::Opened(SessionRow {
            uid: Default::default(),
            id: LocalSessionId {
                protocol: Protocol::Tcp,
                worker: 0,
                index: number,
                generation: 0,
            },
            listener: Arc::new(ListenerName {
                namespace: String::new(),
                gateway: String::new(),
                listener: String::new(),
            }),
            route: "".into(),
            client: SocketAddr::from(([192, 0, 2, 1], 9)),
            peer: None,
            endpoint: None,
            why: None,
            sni: None,
            alpn: None,
            state: SessionState::Established,
            age: Duration::ZERO,
            idle: Duration::ZERO,
            bytes: [0; 2],
            packets: [0; 2],
            handover: None,
            is_answered: false,
            rates: [0; 2],
            port: 5432,
            source: None,
        })
    }

    #[test]
    fn slow_watcher_learns_missed_count() {
        let mut ring = Ring::default();
        for number in 0..5 {
            ring.push(event(number));
        }
        let seen = ring.since(0, 3);
        assert_eq!((seen.events, seen.missed), ((0..3).map(event).collect(), 0));
        let seen = ring.since(seen.next, 100);
        assert_eq!((seen.events, seen.missed), ((3..5).map(event).collect(), 0));
        assert_eq!((seen.next, ring.since(seen.next, 100).events), (5, Vec::new()));
        let more = u32::try_from(CAPACITY).expect("few") + 7;
        for number in 5..5 + more {
            ring.push(event(number));
        }
        let seen = ring.since(seen.next, usize::MAX);
        assert_eq!((seen.events.len(), seen.missed), (CAPACITY, 7));
        assert_eq!(seen.events.first(), Some(&event(12)));
        assert_eq!(ring.since(seen.next, 1).events, Vec::new());
    }

    #[test]
    fn a_burst_in_another_namespace_loses_no_event() {
        let (mut ring, mut calm) = (Ring::default(), event(0));
        let (SessionEvent::Opened(row) | SessionEvent::Closed(row, _)) = &mut calm;
        row.route = "calm/db".into();
        ring.push(calm.clone());
        (0..).take(2 * CAPACITY).for_each(|number| ring.push(event(number)));
        assert_eq!(ring.numbered(0, 0, Some("calm")), Some((vec![(0, calm)], ring.first)));
        assert_eq!([Some(""), None].map(|other| ring.numbered(0, 1, other)), [None, None]);
        ring.reset();
        assert_eq!(ring.numbered(0, 0, Some("calm")), None);
    }

    #[test]
    fn unwatched_period_counts_as_gap() {
        let mut ring = Ring::default();
        ring.push(event(0));
        let before = ring.end();
        ring.reset();
        ring.push(event(1));
        let seen = ring.since(before, 10);
        assert_eq!((seen.events, seen.missed > 0), (vec![event(1)], true));
    }
}
