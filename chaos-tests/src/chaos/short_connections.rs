//! An open-loop generator of short connections through every available node.
//!
//! It has up to [`THREADS_PER_NODE`] scoped threads per node, which exit when [`ShortConnections::ended`] is set. A
//! thread that waits for a frozen node times out after 30 seconds.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::trace::Observation;
use crate::workload::traffic::Origin;

/// Concurrent connections per node; enough that a slow one delays no other.
const THREADS_PER_NODE: usize = 32;

/// How long a due connection may wait for a thread. Later ones are skipped, and are missing from the rate.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct ShortConnections {
    /// One per node.
    listeners: Vec<SocketAddr>,
    /// Source addresses.
    clients: Vec<Origin>,
    threads: usize,
    interval: Duration,
    /// The due time of the last scheduled connection.
    last: Mutex<Option<Instant>>,
    pub(super) availability: Availability,
    /// The run takes these after each step.
    arrivals: Mutex<Vec<Observation>>,
    pub(super) ended: AtomicBool,
}

/// The nodes that accept connections. Clients skip the others, as if they had a health check.
#[derive(Debug)]
pub(super) struct Availability {
    /// Each node's count of transitions; odd while it is unavailable.
    epochs: Vec<AtomicU64>,
}

impl ShortConnections {
    /// `listeners` has one entry per node.
    pub(super) fn new(listeners: Vec<SocketAddr>, clients: Vec<IpAddr>, rate_per_s: u32) -> ShortConnections {
        let most = u32::try_from(listeners.len() * THREADS_PER_NODE).expect("few nodes");
        // At least one connection per thread and second.
        let threads = most.min(rate_per_s);
        ShortConnections {
            threads: usize::try_from(threads).expect("few threads"),
            interval: Duration::from_secs(1) / rate_per_s.max(1),
            last: Mutex::default(),
            availability: Availability {
                epochs: listeners.iter().map(|_| AtomicU64::new(0)).collect(),
            },
            listeners,
            clients: clients.into_iter().map(Origin::new).collect(),
            arrivals: Mutex::default(),
            ended: AtomicBool::new(false),
        }
    }

    /// The thread numbers to pass to [`ShortConnections::connect_loop`].
    pub(super) fn threads(&self) -> std::ops::Range<usize> {
        0..self.threads
    }

    /// Opens connections until `ended` is set.
    pub(super) fn connect_loop(&self, thread: usize) {
        while !self.ended.load(Ordering::Relaxed) {
            #[expect(clippy::disallowed_methods, reason = "paces a client")]
            std::thread::park_timeout(self.take_next());
            let Some((node, epoch)) = self.availability.enter(thread % self.listeners.len()) else {
                continue;
            };
            let result = exchange(self.listeners[node], &self.clients[thread % self.clients.len()]);
            let was_available = self.availability.epoch(node) == epoch;
            self.with(|arrivals| {
                arrivals.push(Observation::Arrival {
                    node,
                    result,
                    was_available,
                })
            });
        }
    }

    /// The results since the last call.
    pub(super) fn take_arrivals(&self) -> Vec<Observation> {
        self.with(std::mem::take)
    }

    /// Schedules the next connection, and returns the delay until it is due.
    fn take_next(&self) -> Duration {
        let now = Instant::now();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let due = last.map_or(now, |last| last + self.interval);
        *last = Some(due).max(now.checked_sub(MAX_QUEUE_TIME));
        due.saturating_duration_since(now)
    }

    fn with<T>(&self, work: impl FnOnce(&mut Vec<Observation>) -> T) -> T {
        work(&mut self.arrivals.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Availability {
    /// Marks a node unavailable.
    pub(super) fn close(&self, node: usize) {
        self.epochs[node].fetch_or(1, Ordering::SeqCst);
    }

    /// Marks every node available.
    pub(super) fn open_all(&self) {
        for epoch in &self.epochs {
            epoch.store(epoch.load(Ordering::SeqCst).next_multiple_of(2), Ordering::SeqCst);
        }
    }

    /// The first available node from `node` on, and its epoch.
    fn enter(&self, node: usize) -> Option<(usize, u64)> {
        let nodes = (0..self.epochs.len()).map(|more| (node + more) % self.epochs.len());
        nodes
            .map(|node| (node, self.epoch(node)))
            .find(|(_, epoch)| epoch.is_multiple_of(2))
    }

    fn epoch(&self, node: usize) -> u64 {
        self.epochs[node].load(Ordering::SeqCst)
    }
}

fn exchange(listener: SocketAddr, from: &Origin) -> Result<(), String> {
    let result = from.open(listener).and_then(|mut session| {
        session.echo("here")?;
        session.end()
    });
    result.map_err(|error| error.to_string())
}
