//! Queries about active sessions, answered by the workers.
//!
//! Each worker gets an [`QueryRequest`] and streams its results into a shared [`Reply`], which the caller drains. There
//! is no index, so sessions cost nothing until queried. A reply holds at most one row per session, and an abandoned
//! query stops.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_accounting::IdleSession;
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionRow};

use crate::core::close_reason::CloseReason;
use crate::core::time::Micros;
use crate::state::{Shared, WorkerCommand};

/// The timeout for the workers' replies.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// A session query.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    /// Every session.
    List,
    /// How many sessions go to each of these.
    Count(Arc<BTreeSet<SocketAddr>>),
    /// The sessions whose clients dialled one of these addresses.
    At(Arc<BTreeSet<IpAddr>>),
    /// The details of one session.
    Detail(LocalSessionId),
    /// Close these.
    Close(Vec<LocalSessionId>, CloseReason),
    /// Close those of these that are still idle.
    CloseIdle(Vec<IdleSession>, CloseReason),
    /// Turn TCP keepalive on toward the clients of these.
    EnableKeepalive(Vec<LocalSessionId>),
}

/// A partial result.
#[derive(Debug)]
pub(crate) enum Chunk {
    /// With the time to which their ages refer.
    Rows(Vec<SessionRow>, Micros),
    Counts(BTreeMap<SocketAddr, u64>),
    Detail(Box<SessionDetail>),
    /// How many sessions were closed or changed.
    Affected(usize),
}

/// One worker's share of a query. Dropping it ends that worker's reply.
#[derive(Debug)]
pub(crate) struct QueryRequest {
    pub(crate) query: Query,
    reply: Arc<Reply>,
    complete: bool,
}

/// The results collected so far.
#[derive(Debug)]
struct Reply {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Chunk>,
    /// Threads that have not answered.
    awaited: usize,
    /// Threads that ended before they had answered.
    broken: usize,
    /// The caller has timed out.
    abandoned: bool,
}

impl QueryRequest {
    /// Sends a partial result; returns `false` if the caller has given up.
    pub(crate) fn send(&self, chunk: Chunk) -> bool {
        let mut state = self.reply.state();
        if !state.abandoned {
            state.chunks.push_back(chunk);
            self.reply.changed.notify_one();
        }
        !state.abandoned
    }

    pub(crate) fn finish(mut self) {
        self.complete = true;
    }
}

impl Drop for QueryRequest {
    fn drop(&mut self) {
        let mut state = self.reply.state();
        state.awaited -= 1;
        state.broken += usize::from(!self.complete);
        self.reply.changed.notify_one();
    }
}

impl Reply {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Queries workers by index and passes their results to `take`. Returns the number that did not reply in time.
pub(crate) fn query_workers(shared: &Shared, queries: Vec<(usize, Query)>, mut take: impl FnMut(Chunk)) -> usize {
    let reply = Arc::new(Reply {
        state: Mutex::new(State {
            awaited: queries.len(),
            ..State::default()
        }),
        changed: Condvar::new(),
    });
    for (worker, query) in queries {
        let request = QueryRequest {
            query,
            reply: Arc::clone(&reply),
            complete: false,
        };
        // Dropping the request for an unknown worker ends its reply.
        if let Some(worker) = shared.workers.get(worker) {
            worker.send(WorkerCommand::Inspect(request));
        }
    }
    let deadline = shared.clock.now().after(TIMEOUT);
    loop {
        let mut state = reply.state();
        while state.chunks.is_empty() && state.awaited > 0 {
            let left = deadline.since(shared.clock.now());
            if left.is_zero() {
                state.abandoned = true;
                return state.awaited + state.broken;
            }
            let waited = reply.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let chunks = std::mem::take(&mut state.chunks);
        if chunks.is_empty() {
            return state.broken;
        }
        drop(state);
        chunks.into_iter().for_each(&mut take);
    }
}
