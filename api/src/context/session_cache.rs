//! A cached snapshot of the cluster's sessions, for session groups.
//!
//! Listing every node's sessions is expensive. Snapshots are therefore taken on demand, shared between requests, and
//! cached so that refreshing takes about 1/[`TTL_FACTOR`] of the time. A refresh runs in its own task, so that a
//! cancelled request does not force the next to start over. Rates come from the difference to the previous snapshot. A
//! snapshot holds at most [`MAX_SESSIONS`] sessions, about 50 MB.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_plan::NodeId;
use guideway_plan::session::{SessionId, SessionPage, SessionQuery, SessionRow};
use guideway_state::State;
use tokio::sync::Mutex;

use crate::http::names::{MISSING, unresponsive_warning};
use crate::ports::{Cluster, FoundSessions};

/// Minimum time for which a snapshot is cached.
const MIN_TTL: Duration = Duration::from_secs(1);
/// A snapshot is cached for this multiple of the time that it took.
const TTL_FACTOR: u32 = 20;
/// Caps the TTL, because an unresponsive node slows refreshes just when operators need fresh data.
const MAX_TTL: Duration = Duration::from_secs(10);
/// An older snapshot is not used to compute rates.
const MAX_RATE_WINDOW: Duration = Duration::from_secs(120);
/// Maximum sessions in a snapshot. Only the number of further ones is recorded.
const MAX_SESSIONS: usize = 200_000;

/// Holds the latest snapshot.
#[derive(Default)]
pub(crate) struct SessionCache {
    last: Arc<Mutex<Option<Cached>>>,
}

struct Cached {
    snapshot: Arc<SessionSnapshot>,
    taken: Instant,
    took: Duration,
}

/// The sessions of all nodes at one time.
#[derive(Debug, Default)]
pub(crate) struct SessionSnapshot {
    pub(crate) sessions: Vec<SessionSample>,
    /// Sessions beyond [`MAX_SESSIONS`].
    pub(crate) omitted: u64,
    /// Nodes that did not respond, whose sessions are missing.
    pub(crate) silent: Vec<NodeId>,
    /// Time since the previous snapshot, over which rates were measured; `None` for the first.
    pub(crate) rate_window: Option<Duration>,
}

/// A session and its throughput.
#[derive(Debug)]
pub(crate) struct SessionSample {
    pub(crate) id: SessionId,
    pub(crate) row: SessionRow,
    /// Bytes per second from the client and from the endpoint, since the previous snapshot or, for a new session, since
    /// it was accepted.
    pub(crate) rates: [u64; 2],
}

impl SessionCache {
    /// Returns the cached snapshot, refreshing it if it has expired. Concurrent callers wait for the same refresh.
    pub(crate) async fn snapshot(&self, cluster: &Arc<dyn Cluster>) -> Arc<SessionSnapshot> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        let now = Instant::now();
        if let Some(cached) = &*last
            && now.duration_since(cached.taken) < cached.took.saturating_mul(TTL_FACTOR).clamp(MIN_TTL, MAX_TTL)
        {
            return Arc::clone(&cached.snapshot);
        }
        let cluster = Arc::clone(cluster);
        let refresh = tokio::spawn(async move {
            let before = last
                .take()
                .filter(|cached| now.duration_since(cached.taken) < MAX_RATE_WINDOW);
            let rate_window = before.as_ref().map(|cached| now.duration_since(cached.taken));
            let seen = before.map(|cached| bytes_of(&cached.snapshot)).unwrap_or_default();
            let snapshot = Arc::new(take(&*cluster, &seen, rate_window).await);
            *last = Some(Cached {
                snapshot: Arc::clone(&snapshot),
                taken: now,
                took: now.elapsed(),
            });
            snapshot
        });
        // The task fails only at shutdown.
        refresh.await.unwrap_or_default()
    }
}

fn bytes_of(snapshot: &SessionSnapshot) -> BTreeMap<SessionId, [u64; 2]> {
    let sessions = snapshot.sessions.iter();
    sessions.map(|sample| (sample.id, sample.row.bytes)).collect()
}

/// Fetches all sessions, page by page.
async fn take(
    cluster: &dyn Cluster,
    seen: &BTreeMap<SessionId, [u64; 2]>,
    rate_window: Option<Duration>,
) -> SessionSnapshot {
    let mut query = SessionQuery {
        limit: SessionQuery::MOST,
        ..SessionQuery::default()
    };
    let mut snapshot = SessionSnapshot {
        rate_window,
        ..SessionSnapshot::default()
    };
    let (mut silent, mut interner) = (BTreeSet::new(), Interner::default());
    loop {
        let FoundSessions { page, silent: missing } = cluster.sessions(query.clone()).await;
        silent.extend(missing);
        let SessionPage {
            sessions, next, left, ..
        } = page;
        for found in sessions {
            let mut row = found.row;
            interner.intern(&mut row);
            let rates = rates(&row, seen.get(&found.id), rate_window);
            snapshot.sessions.push(SessionSample {
                id: found.id,
                row,
                rates,
            });
        }
        if next.is_none() || snapshot.sessions.len() >= MAX_SESSIONS {
            snapshot.omitted = left;
            break;
        }
        query.after = next;
    }
    snapshot.silent = silent.into_iter().collect();
    snapshot
}

fn rates(row: &SessionRow, before: Option<&[u64; 2]>, rate_window: Option<Duration>) -> [u64; 2] {
    let (before, rate_window) = match (before, rate_window) {
        (Some(before), Some(rate_window)) => (*before, rate_window),
        _ => ([0; 2], row.age.max(MIN_TTL)),
    };
    let millis = rate_window.as_millis().max(1);
    [0, 1].map(|side: usize| {
        let transferred = u128::from(row.bytes[side].saturating_sub(before[side]));
        u64::try_from(transferred * 1000 / millis).unwrap_or(u64::MAX)
    })
}

/// Deduplicates route and listener names.
#[derive(Default)]
struct Interner {
    routes: BTreeSet<Arc<str>>,
    listeners: BTreeSet<Arc<guideway_plan::plan::ListenerName>>,
}

impl Interner {
    fn intern(&mut self, row: &mut SessionRow) {
        match self.routes.get(&row.route) {
            Some(known) => row.route = Arc::clone(known),
            None => {
                self.routes.insert(Arc::clone(&row.route));
            }
        }
        match self.listeners.get(&row.listener) {
            Some(known) => row.listener = Arc::clone(known),
            None => {
                self.listeners.insert(Arc::clone(&row.listener));
            }
        }
    }
}

/// Warnings about an incomplete snapshot.
pub(crate) fn missing(state: &State, snapshot: &SessionSnapshot) -> Vec<String> {
    let mut warnings: Vec<String> = unresponsive_warning(state, &snapshot.silent, MISSING)
        .into_iter()
        .collect();
    if snapshot.omitted > 0 {
        warnings.push(format!(
            "{} sessions beyond the first {MAX_SESSIONS} are not counted; `kubectl get sessions` with a field selector shows them",
            snapshot.omitted
        ));
    }
    warnings
}
