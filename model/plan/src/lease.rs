//! A node's leases on the writers of Backends with `singleWriter`, as its data paths enforce them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::pin::PoolNumber;

/// How long the proxy keeps a connection whose lease has expired. A shorter outage of the quorum only delays its data.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The lease of each pool that leads to a Backend with `singleWriter`. Other pools need none.
pub type WriterLeases = BTreeMap<PoolNumber, WriterLease>;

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
        if self.writer != Some(endpoint) || now >= self.until + MAX_PAUSE {
            Access::Close
        } else if now >= self.until {
            Access::Pause
        } else {
            Access::Pass
        }
    }
}
