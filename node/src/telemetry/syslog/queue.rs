//! The bounded queue between a log's writer and its syslog thread.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::metrics::SyslogMetrics;

/// After this `sequenceId` comes 1 (RFC 5424, 7.3.1).
const MAX_SEQUENCE: u32 = 2_147_483_647;

/// The lock is never held during I/O.
#[derive(Debug)]
pub(super) struct Queue {
    /// Messages, including those being sent. Beyond them the namespace with the most loses its newest, which is counted.
    capacity: usize,
    state: Mutex<State>,
    changed: Condvar,
    metrics: SyslogMetrics,
}

#[derive(Debug, Default)]
struct State {
    /// Each with its namespace.
    messages: VecDeque<(String, Vec<u8>)>,
    /// The number of those for each namespace.
    counts: BTreeMap<String, usize>,
    /// The waiting messages and those being sent.
    unsent: usize,
    sequence: u32,
    is_closed: bool,
    is_connected: bool,
}

impl Queue {
    pub(super) fn new(capacity: usize, metrics: SyslogMetrics) -> Queue {
        Queue {
            capacity,
            state: Mutex::default(),
            changed: Condvar::new(),
            metrics,
        }
    }

    /// Queues the message that `format` makes for the next sequence number. A dropped message uses its number up.
    pub(super) fn push(&self, namespace: &str, format: impl FnOnce(u32) -> Vec<u8>) {
        let mut state = self.lock();
        state.sequence = state.sequence % MAX_SEQUENCE + 1;
        if state.unsent >= self.capacity {
            self.metrics.lost_in_queue.increment(1);
            if state.evict_for(namespace).is_none() {
                return;
            }
        }
        let message = format(state.sequence);
        state.messages.push_back((namespace.to_owned(), message));
        *state.counts.entry(namespace.to_owned()).or_default() += 1;
        state.unsent += 1;
        self.metrics.queued.set(state.unsent as f64);
        if state.messages.len() == 1 {
            self.changed.notify_all();
        }
    }

    /// Waits until there is a message. False once the queue is closed.
    pub(super) fn wait_for_messages(&self) -> bool {
        let is_idle = |state: &mut State| state.messages.is_empty() && !state.is_closed;
        let state = self.changed.wait_while(self.lock(), is_idle);
        !state.unwrap_or_else(PoisonError::into_inner).is_closed
    }

    /// Takes the oldest messages. They count against the capacity until [`Queue::finish`].
    pub(super) fn take(&self, most: usize) -> Vec<Vec<u8>> {
        let mut state = self.lock();
        std::iter::from_fn(|| state.remove(0)).take(most).collect()
    }

    /// Counts taken messages as sent or lost.
    pub(super) fn finish(&self, count: usize, is_sent: bool) {
        let counter = if is_sent {
            &self.metrics.sent
        } else {
            &self.metrics.lost_in_send
        };
        counter.increment(count as u64);
        let mut state = self.lock();
        state.unsent -= count;
        self.metrics.queued.set(state.unsent as f64);
        if state.unsent == 0 {
            self.changed.notify_all();
        }
    }

    /// Waits for this long, or until the queue is closed.
    pub(super) fn pause(&self, duration: Duration) {
        drop(
            self.changed
                .wait_timeout_while(self.lock(), duration, |state| !state.is_closed),
        );
    }

    /// Returns the number of messages that are still unsent at the deadline.
    pub(super) fn wait_until_empty(&self, deadline: Instant) -> usize {
        let left = deadline.saturating_duration_since(Instant::now());
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), left, |state| state.unsent > 0);
        waited.unwrap_or_else(PoisonError::into_inner).0.unsent
    }

    /// Notes whether the thread has a connection.
    pub(super) fn set_connected(&self, is_connected: bool) {
        self.lock().is_connected = is_connected;
        self.changed.notify_all();
    }

    /// Waits until the thread has closed its connection, or the deadline.
    pub(super) fn wait_until_disconnected(&self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        drop(
            self.changed
                .wait_timeout_while(self.lock(), left, |state| state.is_connected),
        );
    }

    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Drops the newest message of the namespace with the most, unless that is hardly more than this one has.
    fn evict_for(&mut self, namespace: &str) -> Option<Vec<u8>> {
        let own = self.counts.get(namespace).copied().unwrap_or(0);
        let largest = self.counts.iter().max_by_key(|(_, count)| **count);
        let (largest, _) = largest.filter(|(_, count)| **count > own + 1)?;
        let message = self.remove(self.messages.iter().rposition(|(other, _)| other == largest)?)?;
        self.unsent -= 1;
        Some(message)
    }

    fn remove(&mut self, index: usize) -> Option<Vec<u8>> {
        let (namespace, message) = self.messages.remove(index)?;
        if let Some(count @ 2..) = self.counts.remove(&namespace) {
            self.counts.insert(namespace, count - 1);
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_leaves_a_gap() {
        let queue = Queue::new(2, SyslogMetrics::register("test"));
        let push = || queue.push("", |sequence| sequence.to_string().into_bytes());
        (0..3).for_each(|_| push());
        assert_eq!(queue.take(9), [b"1", b"2"]);
        push();
        assert_eq!(queue.wait_until_empty(Instant::now()), 2, "messages being sent count");
        queue.finish(2, true);
        push();
        assert_eq!(queue.take(9), [b"5"]);
    }

    #[test]
    fn flood_of_one_namespace_displaces_no_other() {
        let queue = Queue::new(3, SyslogMetrics::register("test"));
        for namespace in ["a", "a", "a", "a", "b", "a"] {
            queue.push(namespace, |sequence| format!("{namespace}{sequence}").into_bytes());
        }
        assert_eq!(queue.take(9), [b"a1", b"a2", b"b5"]);
    }

    #[test]
    fn sequence_wraps_to_one() {
        let queue = Queue::new(2, SyslogMetrics::register("test"));
        queue.lock().sequence = MAX_SEQUENCE;
        queue.push("", |sequence| sequence.to_string().into_bytes());
        assert_eq!(queue.take(1), [b"1"]);
    }
}
