//! Serves session queries in slices, so that traffic is not delayed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::node::Protocol;
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionRow};

use crate::core::close_reason::CloseReason;
use crate::core::session::Event;
use crate::core::slab::Key;
use crate::state::inspect::{Chunk, Query, QueryRequest};
use crate::worker::Worker;

/// Slots scanned per round. A row costs one system call.
const SLICE: u32 = 256;
/// Sessions closed or changed in one round; each costs a few system calls.
const BATCH: usize = 64;

/// Queries in progress, oldest first. Callers block on their reply, so there are few.
#[derive(Debug, Default)]
pub(super) struct Inspections {
    waiting: VecDeque<Inspection>,
}

#[derive(Debug)]
struct Inspection {
    request: QueryRequest,
    protocol: Protocol,
    /// The next slot to scan, or the number of IDs done.
    next: u32,
}

impl Inspections {
    pub(super) fn push(&mut self, request: QueryRequest) {
        self.waiting.push_back(Inspection {
            request,
            protocol: Protocol::Tcp,
            next: 0,
        });
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}

impl Worker {
    /// Runs one slice of the oldest query.
    #[inline(never)]
    pub(super) fn inspect(&mut self) {
        let Some(mut inspection) = self.inspections.waiting.pop_front() else {
            return;
        };
        let Inspection {
            request,
            protocol,
            next,
        } = &mut inspection;
        let (chunk, is_done) = match &request.query {
            Query::List => {
                let (range, is_done) = self.slice(protocol, next);
                let rows = range.filter_map(|(protocol, index)| self.row(protocol, index));
                (Chunk::Rows(rows.collect(), self.clock.now()), is_done)
            }
            Query::At(addresses) => {
                let (range, is_done) = self.slice(protocol, next);
                let range = range.filter(|(protocol, index)| self.is_at(*protocol, *index, addresses));
                let rows = range.filter_map(|(protocol, index)| self.row(protocol, index));
                (Chunk::Rows(rows.collect(), self.clock.now()), is_done)
            }
            Query::Count(endpoints) => {
                let endpoints = Arc::clone(endpoints);
                let (range, is_done) = self.slice(protocol, next);
                (Chunk::Counts(self.count(range, &endpoints)), is_done)
            }
            Query::Detail(id) => match self.detail(*id) {
                Some(detail) => (Chunk::Detail(Box::new(detail)), true),
                None => return inspection.request.finish(),
            },
            Query::Close(ids, reason) => {
                let (batch, is_done) = next_batch(ids, next);
                (Chunk::Affected(self.close_some(&batch, *reason)), is_done)
            }
            Query::CloseIdle(sessions, reason) => {
                let (batch, is_done) = next_batch(sessions, next);
                let connections = batch.iter().filter(|session| session.id.protocol == Protocol::Tcp);
                let closed = connections.filter(|session| self.sessions.close_idle(key(session.id), session, *reason));
                (Chunk::Affected(closed.count()), is_done)
            }
            Query::EnableKeepalive(ids) => {
                let (batch, is_done) = next_batch(ids, next);
                let connections = batch.into_iter().filter(|id| id.protocol == Protocol::Tcp);
                let enabled = connections.filter(|id| self.sessions.enable_keepalive(key(*id)));
                (Chunk::Affected(enabled.count()), is_done)
            }
        };
        match (inspection.request.send(chunk), is_done) {
            (true, false) => self.inspections.waiting.push_back(inspection),
            (true, true) => inspection.request.finish(),
            (false, _) => {}
        }
    }

    /// The next slots, TCP before UDP, and whether they are the last.
    fn slice(&self, protocol: &mut Protocol, next: &mut u32) -> (impl Iterator<Item = (Protocol, u32)> + use<>, bool) {
        let of = *protocol;
        let slots = match of {
            Protocol::Tcp => self.sessions.listing().slots(),
            Protocol::Udp => self.flows.listing().slots(),
        };
        let start = *next;
        let end = slots.min(start.saturating_add(SLICE));
        *next = end;
        let is_done = end == slots && of == Protocol::Udp;
        if end == slots && of == Protocol::Tcp {
            (*protocol, *next) = (Protocol::Udp, 0);
        }
        ((start..end).map(move |index| (of, index)), is_done)
    }

    /// Whether a session's client has dialled one of these addresses, or the session connects from one.
    fn is_at(&self, protocol: Protocol, index: u32, addresses: &BTreeSet<IpAddr>) -> bool {
        let local = match protocol {
            Protocol::Tcp => [
                self.sessions.listing().dialled(index),
                self.sessions.listing().nat_source(index),
            ],
            Protocol::Udp => [self.flows.listing().dialled(index), None],
        };
        (local.into_iter().flatten()).any(|local| addresses.contains(&local.ip().to_canonical()))
    }

    fn row(&self, protocol: Protocol, index: u32) -> Option<SessionRow> {
        match protocol {
            Protocol::Tcp => self.sessions.listing().row(self.sessions.listing().key(index)?),
            Protocol::Udp => self.flows.listing().row(self.flows.listing().key(index)?),
        }
    }

    fn count(
        &self,
        slots: impl Iterator<Item = (Protocol, u32)>,
        endpoints: &BTreeSet<SocketAddr>,
    ) -> BTreeMap<SocketAddr, u64> {
        let mut counts = BTreeMap::new();
        for (protocol, index) in slots {
            let endpoint = match protocol {
                Protocol::Tcp => self.sessions.listing().endpoint(index),
                Protocol::Udp => self.flows.listing().endpoint(index),
            };
            if let Some(endpoint) = endpoint.filter(|endpoint| endpoints.contains(endpoint)) {
                *counts.entry(endpoint).or_default() += 1;
            }
        }
        counts
    }

    fn detail(&self, id: LocalSessionId) -> Option<SessionDetail> {
        match id.protocol {
            Protocol::Tcp => self.sessions.listing().detail(key(id)),
            Protocol::Udp => self.flows.listing().detail(key(id)),
        }
    }

    /// Closes the sessions that still exist, and returns their number.
    fn close_some(&mut self, ids: &[LocalSessionId], reason: CloseReason) -> usize {
        let mut closed = 0;
        for id in ids {
            let key = key(*id);
            match id.protocol {
                Protocol::Tcp if self.sessions.listing().has(key) => {
                    self.sessions.handle_event(key, Event::Killed(reason));
                    closed += 1;
                }
                Protocol::Udp if self.flows.listing().has(key) => {
                    self.flows.close(&mut self.ring, key, reason);
                    closed += 1;
                }
                Protocol::Tcp | Protocol::Udp => {}
            }
        }
        closed
    }
}

/// The next IDs, and whether they are the last.
fn next_batch<Id: Copy>(ids: &[Id], next: &mut u32) -> (Vec<Id>, bool) {
    let start = *next as usize;
    let batch: Vec<Id> = ids.iter().skip(start).take(BATCH).copied().collect();
    *next += u32::try_from(batch.len()).unwrap_or(u32::MAX);
    let is_done = start + batch.len() >= ids.len();
    (batch, is_done)
}

fn key(id: LocalSessionId) -> Key {
    Key {
        index: id.index,
        generation: id.generation,
    }
}
