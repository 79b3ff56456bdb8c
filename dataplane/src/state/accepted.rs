//! Connections that one worker has accepted for another.
//!
//! `SO_REUSEPORT` spreads connections by hash, which is uneven for a few. That matters where the worker encrypts, because a download then
//! gets a share of one core.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use guideway_plan::node::SocketKey;

use crate::state::limits::accept::AcceptPermit;

/// Beyond this, the worker that has accepted a connection keeps it.
const CAPACITY: usize = 64;

/// A connection without a session, whose capacity is reserved.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) listener: SocketKey,
    pub(crate) socket: OwnedFd,
    pub(crate) client: SocketAddr,
    pub(crate) permit: Option<AcceptPermit>,
}

/// A worker closes its queue before every command, so no connection waits here during a change of plan, an upgrade or a shutdown.
#[derive(Debug, Default)]
pub(crate) struct AcceptedQueue {
    /// While it is open: the number of plans that the worker has applied, and the connections.
    open: Mutex<Option<(u64, Vec<Accepted>)>>,
    len: AtomicU64,
}

impl AcceptedQueue {
    /// Returns the connection unless the queue is open, has room, and its worker has the same plan.
    pub(crate) fn offer(&self, plans_taken: u64, connection: Accepted) -> Option<Accepted> {
        match &mut *self.open.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((plans, queue)) if *plans == plans_taken && queue.len() < CAPACITY => {
                queue.push(connection);
                self.len.store(queue.len() as u64, Ordering::Relaxed);
                None
            }
            Some(_) | None => Some(connection),
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.len.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) -> Vec<Accepted> {
        let closed = self.open.lock().unwrap_or_else(PoisonError::into_inner).take();
        closed.map(|(_, queue)| queue).unwrap_or_default()
    }

    /// The connections that [`AcceptedQueue::close`] has returned count until now.
    pub(crate) fn open(&self, plans_taken: u64) {
        self.len.store(0, Ordering::Relaxed);
        (self.open.lock().unwrap_or_else(PoisonError::into_inner)).get_or_insert((plans_taken, Vec::new()));
    }
}
