//! Lists, counts and closes active sessions. Each call blocks for up to two seconds while the workers respond between
//! rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_accounting::{IdleSession, SessionWatch};
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionRow};
use guideway_plan::values::ForwardingMode;

use super::DataPlane;
use crate::core::close_reason::CloseReason;
use crate::core::time::Micros;
use crate::state::inspect::{self, Chunk, Query};

/// The result of a query, which may be partial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<T> {
    /// The result.
    pub found: T,
    /// The number of workers that timed out. Their sessions may be missing.
    pub silent: usize,
}

impl DataPlane {
    /// Calls `visit` once for each active session, in no order. Sessions that open or close meanwhile may be missed.
    /// Blocks, and returns the number of workers that timed out.
    pub fn visit_sessions(&self, mut visit: impl FnMut(SessionRow)) -> usize {
        self.visit_timed_sessions(|row, _| visit(row))
    }

    /// Like [`DataPlane::visit_sessions`], with the time of `CLOCK_MONOTONIC` at which each row was read. That time less the row's age
    /// is exactly the same in every listing.
    pub fn visit_timed_sessions(&self, mut visit: impl FnMut(SessionRow, Duration)) -> usize {
        let monotonic = |time: Micros| Duration::from_micros(self.shared.clock.origin() + time.0);
        // The workers come first, so that a session that they hand over meanwhile is not missed.
        let mut may_move = BTreeSet::new();
        let silent = self.query_all(Query::List, |chunk| {
            if let Chunk::Rows(rows, now) = chunk {
                may_move.extend(rows.iter().filter(|row| row.handover.is_some()).map(|row| row.id));
                rows.into_iter().for_each(|row| visit(row, monotonic(now)));
            }
        });
        if let Some(external) = self.external() {
            external.visit_timed(&mut |row, now| {
                if !may_move.contains(&row.id) {
                    visit(row, now.unwrap_or_else(|| monotonic(self.shared.clock.now())));
                }
            });
        }
        silent
    }

    /// The active sessions that match a filter, in no order. Blocks. The filter runs on the caller's thread.
    pub fn sessions(&self, wanted: impl Fn(&SessionRow) -> bool) -> Answer<Vec<SessionRow>> {
        let mut found = Vec::new();
        let silent = self.visit_sessions(|row| {
            if wanted(&row) {
                found.push(row);
            }
        });
        Answer { found, silent }
    }

    /// The workers' active sessions whose clients dialled one of these local addresses, or that connect from one for a handover,
    /// in no order. Blocks.
    pub fn sessions_at(&self, addresses: BTreeSet<IpAddr>) -> Answer<Vec<SessionRow>> {
        let mut found = Vec::new();
        if addresses.is_empty() {
            return Answer { found, silent: 0 };
        }
        let silent = self.query_all(Query::At(Arc::new(addresses)), |chunk| {
            if let Chunk::Rows(rows, _) = chunk {
                found.extend(rows);
            }
        });
        Answer { found, silent }
    }

    /// The details of one session; `None` if it has ended. Blocks.
    pub fn session(&self, id: LocalSessionId) -> Answer<Option<SessionDetail>> {
        if id.forwarding() != ForwardingMode::Proxy {
            let found = self.external().and_then(|external| external.detail(id));
            return Answer { found, silent: 0 };
        }
        let mut found = None;
        let query = (usize::from(id.worker), Query::Detail(id));
        let silent = inspect::query_workers(&self.shared, vec![query], |chunk| {
            if let Chunk::Detail(detail) = chunk {
                found = Some(*detail);
            }
        });
        // An unknown worker index means no such session, not a timeout.
        let exists = usize::from(id.worker) < self.shared.workers.len();
        Answer {
            found: found.or_else(|| self.external()?.detail(id)),
            silent: if exists { silent } else { 0 },
        }
    }

    /// Resets sessions and returns how many were still active. Blocks. Sessions of a worker that times out are not
    /// counted.
    pub fn close_sessions(&self, ids: &[LocalSessionId], reason: CloseReason) -> Answer<usize> {
        let mut answer = self.change_sessions(ids, |id| *id, |ids| Query::Close(ids, reason));
        // A connection keeps its ID when it is handed over.
        if let Some(external) = self.external().filter(|_| answer.found < ids.len()) {
            answer.found += ids.iter().filter(|id| external.close(**id, reason)).count();
        }
        answer
    }

    /// Closes those connections with a FIN that are still idle, and returns their number. No request reaches an endpoint between the
    /// decision and the close. Blocks.
    pub fn close_idle_sessions(&self, sessions: &[IdleSession], reason: CloseReason) -> Answer<usize> {
        let mut answer = self.change_sessions(sessions, |session| session.id, |own| Query::CloseIdle(own, reason));
        if let Some(external) = self.external().filter(|_| answer.found < sessions.len()) {
            answer.found += sessions
                .iter()
                .filter(|session| external.close_idle(session, reason))
                .count();
        }
        answer
    }

    /// Turns TCP keepalive on toward the clients of proxied connections, so that those whose client is gone end within 40 s. Returns
    /// how many were still active. Blocks.
    pub fn enable_keepalive(&self, ids: &[LocalSessionId]) -> Answer<usize> {
        self.change_sessions(ids, |id| *id, Query::EnableKeepalive)
    }

    /// Sends each worker a query for its share of the sessions, and sums those affected.
    fn change_sessions<Session: Copy>(
        &self,
        sessions: &[Session],
        id: impl Fn(&Session) -> LocalSessionId,
        query: impl Fn(Vec<Session>) -> Query,
    ) -> Answer<usize> {
        let mut by_worker: BTreeMap<usize, Vec<Session>> = BTreeMap::new();
        for session in sessions {
            by_worker
                .entry(usize::from(id(session).worker))
                .or_default()
                .push(*session);
        }
        by_worker.retain(|worker, _| *worker < self.shared.workers.len());
        let queries = by_worker.into_iter().map(|(worker, ids)| (worker, query(ids)));
        let mut found = 0;
        let silent = inspect::query_workers(&self.shared, queries.collect(), |chunk| {
            if let Chunk::Affected(count) = chunk {
                found += count;
            }
        });
        Answer { found, silent }
    }

    /// Counts the sessions to each endpoint, including those still connecting. Blocks.
    pub fn count_at(&self, endpoints: &[SocketAddr]) -> Answer<BTreeMap<SocketAddr, u64>> {
        let wanted: BTreeSet<SocketAddr> = endpoints.iter().copied().collect();
        let mut found: BTreeMap<SocketAddr, u64> = wanted.iter().map(|endpoint| (*endpoint, 0)).collect();
        let silent = self.query_all(Query::Count(Arc::new(wanted)), |chunk| {
            if let Chunk::Counts(counts) = chunk {
                for (endpoint, count) in counts {
                    *found.entry(endpoint).or_default() += count;
                }
            }
        });
        if let Some(external) = self.external().filter(|_| !endpoints.is_empty()) {
            external.visit(&mut |row| {
                if let Some(count) = row.endpoint.and_then(|endpoint| found.get_mut(&endpoint)) {
                    *count += 1;
                }
            });
        }
        Answer { found, silent }
    }

    /// Subscribes to open and close events. Events are built only while there is a subscriber.
    pub fn watch_sessions(&self) -> SessionWatch {
        self.shared.accounting.watch_sessions()
    }

    fn query_all(&self, query: Query, take: impl FnMut(Chunk)) -> usize {
        let workers = 0..self.shared.workers.len();
        let queries = workers.map(|worker| (worker, query.clone()));
        inspect::query_workers(&self.shared, queries.collect(), take)
    }
}
