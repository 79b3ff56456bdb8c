//! Revisions that await a confirmation: those with a deadline, and those that removed a frontend with traffic.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::ObjectKey;
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::{ObjectChange, Revision};

/// Where clients reach a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Frontend {
    /// The protocol, the address and the first port.
    pub socket: SocketKey,
    /// The end of its port range, or the socket's port.
    pub last_port: u16,
    /// The SNI pattern; `None` matches every client.
    pub hostname: Option<String>,
}

/// The safeguards that a write asks for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Safeguards {
    /// The cluster rolls the write back unless it is confirmed within this time.
    pub confirm_within_ms: Option<u64>,
    /// The frontends that the write takes from routes with traffic.
    pub removed: Vec<(ObjectKey, Frontend)>,
}

/// A revision that the cluster rolls back at a deadline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingRevision {
    /// The changes that no later revision has replaced. It is a copy, because the history may drop the original.
    pub revision: Arc<Revision>,
    /// When it is rolled back.
    pub deadline: UnixMillis,
    /// Why these changes could not be rolled back at the deadline.
    pub failure: Option<String>,
}

/// A frontend that a revision took from a route with traffic. Its clients no longer reach the data plane, so no counter shows them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemovedFrontend {
    /// The revision's number.
    pub revision: u64,
    /// When it stops being reported.
    pub until: UnixMillis,
    /// The route that served it.
    pub route: ObjectKey,
    /// The frontend.
    pub frontend: Frontend,
}

/// Everything that awaits a confirmation.
#[derive(Clone, Debug, Default)]
pub struct Unconfirmed {
    pub(crate) pending: OrdMap<u64, PendingRevision>,
    pub(crate) removed: Vector<RemovedFrontend>,
}

impl Unconfirmed {
    /// Maximum pending revisions; a write that would add another is refused.
    pub const MAX_PENDING: usize = 64;
    /// The same for one user.
    pub(crate) const MAX_PENDING_PER_USER: usize = 8;
    /// Maximum JSON size of one user's pending revisions; a write beyond it is refused.
    pub(crate) const MAX_BYTES_PER_USER: usize = 2 * 1024 * 1024;
    /// Maximum removed frontends; the oldest is dropped beyond it.
    pub const MAX_REMOVED: usize = 256;
    /// How long a removed frontend is reported.
    pub(crate) const REMOVED_FOR_MS: u64 = 15 * 60 * 1000;

    /// The revisions with a deadline, oldest first.
    pub fn pending(&self) -> impl DoubleEndedIterator<Item = &PendingRevision> {
        self.pending.values()
    }

    /// One revision with a deadline.
    pub fn get(&self, number: u64) -> Option<&PendingRevision> {
        self.pending.get(&number)
    }

    /// The number of the pending revision that would roll an object back.
    pub(crate) fn revision_of(&self, key: &ObjectKey) -> Option<u64> {
        let mut revisions = self.pending().map(|pending| &pending.revision);
        Some(revisions.find(|revision| revision.position_of(key).is_some())?.number)
    }

    /// The next revision to roll back.
    pub fn next_due(&self) -> Option<&PendingRevision> {
        let waiting = self.pending().filter(|pending| pending.failure.is_none());
        waiting.min_by_key(|pending| pending.deadline)
    }

    pub(crate) fn add(&mut self, revision: &Arc<Revision>, safeguards: Safeguards) {
        if let Some(within_ms) = safeguards.confirm_within_ms {
            let pending = PendingRevision {
                revision: Arc::clone(revision),
                deadline: after(revision.time, within_ms),
                failure: None,
            };
            self.pending.insert(revision.number, pending);
        }
        for (route, frontend) in safeguards.removed {
            self.removed.push_back(RemovedFrontend {
                revision: revision.number,
                until: after(revision.time, Unconfirmed::REMOVED_FOR_MS),
                route,
                frontend,
            });
            if self.removed.len() > Unconfirmed::MAX_REMOVED {
                self.removed.pop_front();
            }
        }
    }

    pub(crate) fn confirm(&mut self, number: u64) {
        self.pending.remove(&number);
        self.removed.retain(|removed| removed.revision != number);
    }

    /// Takes the objects of a later revision out of the pending ones, so that a deadline never undoes a later write.
    /// `unit_of` gives the service with which an object is restored, from level 13 on.
    pub(crate) fn supersede(&mut self, later: &Revision, unit_of: impl Fn(&ObjectChange) -> Option<ObjectKey>) {
        let is_written = |key: &ObjectKey| later.position_of(key).is_some();
        for (number, mut pending) in self.pending.clone() {
            // Restoring some parts of a service would make them differ from it.
            let changes = pending.revision.changes.iter();
            let units = BTreeSet::from_iter(changes.filter(|change| is_written(&change.key)).filter_map(&unit_of));
            let is_replaced = |change: &ObjectChange| {
                is_written(&change.key)
                    || is_written(&change.subject())
                    || unit_of(change).is_some_and(|unit| is_written(&unit) || units.contains(&unit))
            };
            if !pending.revision.changes.iter().any(is_replaced) {
                continue;
            }
            let changes = &mut Arc::make_mut(&mut pending.revision).changes;
            changes.retain(|change| !is_replaced(change));
            if changes.is_empty() {
                self.pending.remove(&number);
            } else {
                self.pending.insert(number, pending);
            }
        }
    }
}

/// `shop.example.com on TCP port 443 of 192.0.2.1`
impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(hostname) = &self.hostname {
            write!(f, "{hostname} on ")?;
        }
        let protocol = match self.socket.protocol {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        };
        match (self.socket.port, self.last_port) {
            (first, last) if first == last => write!(f, "{protocol} port {first}")?,
            (first, last) => write!(f, "{protocol} ports {first}-{last}")?,
        }
        match self.socket.address {
            BindAddress::Exactly(address) => write!(f, " of {address}"),
            BindAddress::NodeDefault => Ok(()),
        }
    }
}
