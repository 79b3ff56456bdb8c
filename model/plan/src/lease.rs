//! A node's leases on the writers of Backends with `singleWriter`, as its data paths enforce them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::pin::PoolNumber;

/// How long the proxy keeps a connection whose lease has expired. A shorter outage of the quorum only delays its data.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The lease of each pool that leads to a Backend with `singleWriter`.
pub type WriterLeases = BTreeMap<PoolNumber, WriterLease>;

/// The lease of a session that needs one: that of its pool. Once its route is deleted or leads elsewhere, any lease on its endpoint does.
/// Without one the session must end.
pub fn of_session(leases: &WriterLeases, pool: PoolNumber, endpoint: SocketAddr) -> Option<&WriterLease> {
    let on_endpoint = || leases.values().find(|lease| lease.writer == Some(endpoint));
    leases.get(&pool).or_else(on_endpoint)
}

/// Whether both leave the same sessions open. They may differ in their deadlines.
pub fn have_same_writers(one: &WriterLeases, other: &WriterLeases) -> bool {
    let writer = |(pool, lease): (&PoolNumber, &WriterLease)| (*pool, lease.writer, lease.awaits_first_writer);
    one.iter().map(writer).eq(other.iter().map(writer))
}

/// A node's permission to pass clients' data to a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriterLease {
    /// `None` between epochs.
    pub writer: Option<SocketAddr>,
    /// When it expires. It begins expired.
    pub until: Instant,
    /// Whether new connections may use it; not during a switchover.
    pub admits: bool,
    /// How long a new connection waits for it.
    pub hold: Duration,
    /// Whether the first writer is being elected. Connections from before `singleWriter` was set wait to see whether it is their endpoint.
    pub awaits_first_writer: bool,
}

/// The action that a lease requires for a client's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It goes to the endpoint.
    Pass,
    /// It waits for a renewal.
    Pause,
    /// The connection ends.
    Close,
}

impl WriterLease {
    /// The endpoint to which a new connection may go at this time.
    pub fn target(&self, now: Instant) -> Option<SocketAddr> {
        self.writer.filter(|_| self.admits && now < self.until)
    }

    /// The action for data to an endpoint at this time.
    pub fn access(&self, endpoint: SocketAddr, now: Instant) -> Access {
        if self.awaits_first_writer {
            Access::Pause
        } else if self.writer != Some(endpoint) || now >= self.until + MAX_PAUSE {
            Access::Close
        } else if now >= self.until {
            Access::Pause
        } else {
            Access::Pass
        }
    }
}
