//! Clients that come, exchange a line and go, so many a second, through every node that serves.
//!
//! Who lives here: up to [`COMING_TO_A_NODE`] threads for each node, in a scope of the run. They end when [`Newcomers::ended`] is set; one
//! that waits for a node that stands still goes on when that does, or gives up after half a minute.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::oracle::arrivals::Arrivals;
use crate::traffic::Origin;

/// Connections at a time through one node: so many that a slow one keeps no other from coming.
const COMING_TO_A_NODE: usize = 32;

/// How long one that is due waits for a thread. Clients come whether others are served or not; those who have waited for longer stay
/// away, and are missing from the rate.
const PATIENCE: Duration = Duration::from_secs(10);

/// All of them.
#[derive(Debug)]
pub(super) struct Newcomers {
    /// Of each node.
    listeners: Vec<SocketAddr>,
    /// Where they come from.
    clients: Vec<Origin>,
    threads: usize,
    /// Between one and the next.
    interval: Duration,
    /// When the last one was due that a thread has taken.
    last: Mutex<Option<Instant>>,
    pub(super) doors: Doors,
    arrivals: Mutex<Arrivals>,
    pub(super) ended: AtomicBool,
}

/// Which nodes serve. Clients know it as from a health check, and go elsewhere.
#[derive(Debug)]
pub(super) struct Doors {
    /// Times that a node has closed or opened: an odd number while it is closed.
    turns: Vec<AtomicU64>,
}

impl Newcomers {
    /// So many a second, through these listeners, one of each node.
    pub(super) fn new(listeners: Vec<SocketAddr>, clients: Vec<IpAddr>, rate_per_s: u32) -> Newcomers {
        let most = u32::try_from(listeners.len() * COMING_TO_A_NODE).expect("few nodes");
        // None comes less often than once a second.
        let threads = most.min(rate_per_s);
        Newcomers {
            threads: usize::try_from(threads).expect("few threads"),
            interval: Duration::from_secs(1) / rate_per_s.max(1),
            last: Mutex::default(),
            doors: Doors {
                turns: listeners.iter().map(|_| AtomicU64::new(0)).collect(),
            },
            listeners,
            clients: clients.into_iter().map(Origin::new).collect(),
            arrivals: Mutex::default(),
            ended: AtomicBool::new(false),
        }
    }

    /// The threads that are to [`Newcomers::come`], by number.
    pub(super) fn threads(&self) -> std::ops::Range<usize> {
        0..self.threads
    }

    /// Comes again and again until told to end.
    pub(super) fn come(&self, thread: usize) {
        while !self.ended.load(Ordering::Relaxed) {
            std::thread::park_timeout(self.take_next());
            let Some((node, turn)) = self.doors.enter(thread % self.listeners.len()) else {
                continue;
            };
            let met = visit(self.listeners[node], &self.clients[thread % self.clients.len()]);
            let has_stayed = self.doors.turn(node) == turn;
            self.with(|arrivals| arrivals.judge(node, met, has_stayed));
        }
    }

    /// What became of them so far.
    pub(super) fn arrivals(&self) -> Arrivals {
        self.with(|arrivals| arrivals.clone())
    }

    /// Takes the next one for the calling thread; gives how long it is until that is due.
    fn take_next(&self) -> Duration {
        let now = Instant::now();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let due = last.map_or(now, |last| last + self.interval);
        *last = Some(due).max(now.checked_sub(PATIENCE));
        due.saturating_duration_since(now)
    }

    fn with<T>(&self, work: impl FnOnce(&mut Arrivals) -> T) -> T {
        work(&mut self.arrivals.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Doors {
    /// The node will not serve from here on.
    pub(super) fn close(&self, node: usize) {
        self.turns[node].fetch_or(1, Ordering::SeqCst);
    }

    /// Every node serves.
    pub(super) fn open_all(&self) {
        for turn in &self.turns {
            turn.store(turn.load(Ordering::SeqCst).next_multiple_of(2), Ordering::SeqCst);
        }
    }

    /// The first open node from `node` on, and its turn.
    fn enter(&self, node: usize) -> Option<(usize, u64)> {
        let nodes = (0..self.turns.len()).map(|more| (node + more) % self.turns.len());
        nodes
            .map(|node| (node, self.turn(node)))
            .find(|(_, turn)| turn.is_multiple_of(2))
    }

    fn turn(&self, node: usize) -> u64 {
        self.turns[node].load(Ordering::SeqCst)
    }
}

fn visit(listener: SocketAddr, from: &Origin) -> Result<(), String> {
    let visited = from.open(listener).and_then(|mut session| {
        session.echo("here")?;
        session.end()
    });
    visited.map_err(|error| error.to_string())
}
