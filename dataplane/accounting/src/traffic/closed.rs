//! The node's recently closed sessions.
//!
//! Each [`Class`] has its own budget, so successes never evict failures. Within a class, the namespace with the most
//! records loses some first, and in it the listeners and routes with the most lose their oldest. So a flood on one route
//! does not evict the records of another.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ListenerName;
use guideway_plan::session::{LocalSessionId, Performance, SessionUid};
use guideway_plan::traffic::{ClosedId, ClosedSession, Outcome};
use guideway_plan::values::UnixMillis;

use super::outcome::{is_error, outcome};
use super::{lock, now};
use crate::close_reason::CloseReason;
use crate::counters::Names;
use crate::shares::charged;

/// Records per class. Beyond it, records are evicted until three quarters remain.
pub(super) const CAPACITY: usize = 4096;

/// A worker's buffer shrinks to this many records at a flush, so that a burst does not hold memory.
const RETAINED_CAPACITY: usize = 128;

const CLASSES: usize = 3;

/// Records that compete for one budget.
#[derive(Clone, Copy)]
enum Class {
    Success,
    /// Denials, client resets and idle timeouts.
    Abnormal,
    /// Errors, and sessions that met a failed connection attempt.
    Failure,
}

/// A closed session, without the names that its queue holds.
#[derive(Clone, Debug)]
pub struct ClosedRecord {
    /// When the session closed.
    pub closed: UnixMillis,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The close reason.
    pub reason: CloseReason,
    /// The client's address.
    pub client: SocketAddr,
    /// Its IDs on this node and in the cluster.
    pub session: Option<(LocalSessionId, SessionUid)>,
    /// The port that the client dialled.
    pub port: u16,
    /// The node's address toward the endpoint.
    pub source: Option<SocketAddr>,
    /// The last endpoint that was tried.
    pub endpoint: Option<SocketAddr>,
    /// Whether `endpoint` accepted the session.
    pub connected: bool,
    /// The endpoints of the attempts that failed.
    pub failed_attempts: Vec<SocketAddr>,
    /// The number of endpoints tried.
    pub tries: u8,
    /// The errno of the last failed attempt.
    pub connect_errno: Option<u16>,
    /// The server name in the ClientHello.
    pub sni: Option<Arc<str>>,
    /// Bytes from the client.
    pub bytes_from_client: u64,
    /// Bytes from the endpoint; `None` if replies bypass the node.
    pub bytes_from_endpoint: Option<u64>,
    /// The session's duration.
    pub duration: Duration,
    /// Response time, round-trip times and retransmissions.
    pub performance: Performance,
}

/// One worker's records of a listener and route that are not flushed yet: the newest [`CAPACITY`] of each class.
#[derive(Debug, Default)]
pub(super) struct PendingRecords([VecDeque<ClosedRecord>; CLASSES]);

/// The records of all workers.
#[derive(Debug, Default)]
pub(super) struct ClosedLog {
    classes: [Mutex<Queues>; CLASSES],
    next_serial: AtomicU64,
}

/// A listener and the `namespace/name` of a route.
type Owner = (Arc<ListenerName>, Arc<str>);

/// Records with their serials, oldest first.
type Queue = VecDeque<(u64, ClosedRecord)>;

#[derive(Clone, Debug, Default)]
struct Queues {
    /// No queue is empty.
    by_owner: BTreeMap<Owner, Queue>,
    /// The queues that have lost records.
    shortened: BTreeSet<Owner>,
    len: usize,
}

impl ClosedRecord {
    /// A session that ends now, without having tried an endpoint.
    pub fn new(protocol: Protocol, client: SocketAddr, reason: CloseReason) -> ClosedRecord {
        ClosedRecord {
            closed: now(),
            protocol,
            reason,
            client,
            session: None,
            port: 0,
            source: None,
            endpoint: None,
            connected: false,
            failed_attempts: Vec::new(),
            tries: 0,
            connect_errno: None,
            sni: None,
            bytes_from_client: 0,
            bytes_from_endpoint: Some(0),
            duration: Duration::ZERO,
            performance: Performance::default(),
        }
    }

    fn class(&self) -> Class {
        if is_error(self.reason, self.protocol) || !self.failed_attempts.is_empty() {
            Class::Failure
        } else if outcome(self.reason, self.protocol) == Outcome::Normal {
            Class::Success
        } else {
            Class::Abnormal
        }
    }

    fn into_session(self, (listener, route): &Owner, node: NodeId, serial: u64) -> ClosedSession {
        let error = is_error(self.reason, self.protocol);
        let connect_failed = !self.failed_attempts.is_empty() || self.reason == CloseReason::ConnectFailed;
        let mut failed_endpoints = self.failed_attempts;
        failed_endpoints.extend(self.endpoint.filter(|_| error && self.connected));
        failed_endpoints.dedup();
        ClosedSession {
            id: ClosedId {
                closed: self.closed,
                node,
                serial,
            },
            protocol: self.protocol,
            listener: ListenerName::clone(listener),
            route: route.to_string(),
            client: self.client,
            session: self.session.map(|(id, _)| id),
            uid: self.session.map(|(_, uid)| uid),
            incarnation: None,
            port: self.port,
            source: self.source,
            endpoint: self.endpoint,
            failed_endpoints,
            connect_failed,
            tries: self.tries,
            connect_errno: self.connect_errno,
            sni: self.sni.as_deref().map(str::to_owned),
            bytes_from_client: self.bytes_from_client,
            bytes_from_endpoint: self.bytes_from_endpoint,
            duration_ms: u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX),
            reason: self.reason.as_str().to_owned(),
            outcome: outcome(self.reason, self.protocol),
            error,
            performance: self.performance,
        }
    }
}

impl PendingRecords {
    pub(super) fn push(&mut self, record: ClosedRecord) {
        let queue = &mut self.0[record.class() as usize];
        if queue.len() == CAPACITY {
            queue.pop_front();
        }
        queue.push_back(record);
    }
}

impl ClosedLog {
    /// Moves a worker's records here.
    pub(super) fn append(&self, names: &Names, pending: &mut PendingRecords) {
        for (class, records) in self.classes.iter().zip(&mut pending.0) {
            if records.is_empty() {
                continue;
            }
            let first = self.next_serial.fetch_add(records.len() as u64, Ordering::Relaxed);
            let owner = (Arc::clone(&names.listener), Arc::clone(&names.route));
            let mut queues = lock(class);
            queues.len += records.len();
            queues
                .by_owner
                .entry(owner)
                .or_default()
                .extend((first..).zip(records.drain(..)));
            if queues.len > CAPACITY {
                queues.evict();
            }
            drop(queues);
            records.shrink_to(RETAINED_CAPACITY);
        }
    }

    /// Every record in no order, or with `at_eviction` the oldest of each queue that has lost some. Only the copy is made under
    /// the lock, because workers wait for it.
    pub(super) fn snapshot(&self, node: NodeId, at_eviction: bool) -> impl Iterator<Item = ClosedSession> + use<> {
        let mut queues: Vec<(Owner, Queue)> = Vec::new();
        for class in &self.classes {
            let class = lock(class);
            for (owner, queue) in &class.by_owner {
                if !at_eviction {
                    queues.push((owner.clone(), queue.clone()));
                } else if class.shortened.contains(owner) {
                    queues.push((owner.clone(), queue.iter().take(1).cloned().collect()));
                }
            }
        }
        queues.into_iter().flat_map(move |(owner, queue)| {
            let records = queue.into_iter();
            records.map(move |(serial, record)| record.into_session(&owner, node, serial))
        })
    }
}

impl Queues {
    fn evict(&mut self) {
        let lengths: Vec<usize> = self.by_owner.values().map(VecDeque::len).collect();
        let mut by_namespace: BTreeMap<&str, Vec<&mut Queue>> = BTreeMap::new();
        for ((listener, route), queue) in &mut self.by_owner {
            by_namespace.entry(charged(listener, route)).or_default().push(queue);
        }
        let mut namespaces: Vec<Vec<&mut Queue>> = by_namespace.into_values().collect();
        let records = |queues: &[&mut Queue]| queues.iter().map(|queue| queue.len()).sum::<usize>();
        let mut largest: BinaryHeap<(usize, usize)> =
            namespaces.iter().map(|queues| records(queues)).zip(0..).collect();
        while self.len > CAPACITY / 4 * 3
            && let Some((before, index)) = largest.pop()
        {
            shrink(&mut namespaces[index]);
            let after = records(&namespaces[index]);
            self.len -= before - after;
            largest.push((after, index));
        }
        for ((owner, queue), before) in self.by_owner.iter().zip(lengths) {
            if queue.is_empty() {
                self.shortened.remove(owner);
            } else if queue.len() < before {
                self.shortened.insert(owner.clone());
            }
        }
        self.by_owner.retain(|_, queue| !queue.is_empty());
    }
}

/// Evicts at least one record from the queues of a namespace.
fn shrink(queues: &mut Vec<&mut Queue>) {
    let longest = queues.iter().map(|queue| queue.len()).max().unwrap_or(0);
    if longest > 1 {
        let kept = longest * 3 / 4;
        for queue in queues.iter_mut().filter(|queue| queue.len() > kept) {
            queue.drain(..queue.len() - kept);
            queue.shrink_to(2 * kept);
        }
    } else {
        // Every queue is down to one record, so the oldest quarter of the queues goes.
        queues.sort_unstable_by_key(|queue| queue[0].0);
        queues.drain(..queues.len().div_ceil(4)).for_each(VecDeque::clear);
    }
}
