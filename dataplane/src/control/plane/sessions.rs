//! Lists, counts and closes active sessions. Each call blocks for up to two seconds while the workers respond between
//! rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_accounting::SessionWatch;
use guideway_model::resource::ForwardingMode;
use guideway_model::session::{LocalSessionId, SessionDetail, SessionRow};

use super::DataPlane;
use crate::core::close_reason::CloseReason;
use crate::state::inspect::{self, Piece, Question};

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
        if let Some(external) = self.external() {
            external.visit(&mut visit);
        }
        self.ask_all(Question::List, |piece| {
            if let Piece::Rows(rows) = piece {
                rows.into_iter().for_each(&mut visit);
            }
        })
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

    /// The workers' active sessions whose clients dialled one of these local addresses, in no order. Blocks.
    pub fn sessions_at(&self, addresses: BTreeSet<IpAddr>) -> Answer<Vec<SessionRow>> {
        let mut found = Vec::new();
        if addresses.is_empty() {
            return Answer { found, silent: 0 };
        }
        let silent = self.ask_all(Question::At(Arc::new(addresses)), |piece| {
            if let Piece::Rows(rows) = piece {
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
        let question = (usize::from(id.seat), Question::Detail(id));
        let silent = inspect::ask(&self.shared, vec![question], |piece| {
            if let Piece::Detail(detail) = piece {
                found = Some(*detail);
            }
        });
        // An unknown worker index means no such session, not a timeout.
        let exists = usize::from(id.seat) < self.shared.seats.len();
        Answer {
            found,
            silent: if exists { silent } else { 0 },
        }
    }

    /// Resets sessions and returns how many were still active. Blocks. Sessions of a worker that times out are not
    /// counted.
    pub fn close_sessions(&self, ids: &[LocalSessionId], reason: CloseReason) -> Answer<usize> {
        let mut by_seat: BTreeMap<usize, Vec<LocalSessionId>> = BTreeMap::new();
        for id in ids {
            by_seat.entry(usize::from(id.seat)).or_default().push(*id);
        }
        by_seat.retain(|seat, _| *seat < self.shared.seats.len());
        let questions = by_seat.into_iter();
        let questions = questions.map(|(seat, ids)| (seat, Question::Close(ids, reason)));
        let mut found = self.external().map_or(0, |external| {
            let forwarded = ids.iter().filter(|id| id.forwarding() != ForwardingMode::Proxy);
            forwarded.filter(|id| external.close(**id, reason)).count()
        });
        let silent = inspect::ask(&self.shared, questions.collect(), |piece| {
            if let Piece::Closed(count) = piece {
                found += count;
            }
        });
        Answer { found, silent }
    }

    /// Counts the sessions to each endpoint, including those still connecting. Blocks.
    pub fn count_at(&self, endpoints: &[SocketAddr]) -> Answer<BTreeMap<SocketAddr, u64>> {
        let wanted: BTreeSet<SocketAddr> = endpoints.iter().copied().collect();
        let mut found: BTreeMap<SocketAddr, u64> = wanted.iter().map(|endpoint| (*endpoint, 0)).collect();
        if let Some(external) = self.external().filter(|_| !wanted.is_empty()) {
            external.visit(&mut |row| {
                if let Some(count) = row.endpoint.and_then(|endpoint| found.get_mut(&endpoint)) {
                    *count += 1;
                }
            });
        }
        let silent = self.ask_all(Question::Count(Arc::new(wanted)), |piece| {
            if let Piece::Counts(counts) = piece {
                for (endpoint, count) in counts {
                    *found.entry(endpoint).or_default() += count;
                }
            }
        });
        Answer { found, silent }
    }

    /// Subscribes to open and close events. Events are built only while there is a subscriber.
    pub fn watch_sessions(&self) -> SessionWatch {
        self.shared.accounting.watch_sessions()
    }

    fn ask_all(&self, question: Question, take: impl FnMut(Piece)) -> usize {
        let seats = 0..self.shared.seats.len();
        let questions = seats.map(|seat| (seat, question.clone()));
        inspect::ask(&self.shared, questions.collect(), take)
    }
}
