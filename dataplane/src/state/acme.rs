//! The connections that go to the node's responder: the validations of pending ACME challenges.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use crate::core::acme::ValidationRequest;

/// The validation requests that the data plane takes away from its listeners.
pub struct AcmeChallenges {
    /// By TCP port, on all addresses.
    pub requests: BTreeMap<u16, BTreeSet<ValidationRequest>>,
    /// Gets such a connection, non-blocking and with its request unread.
    pub responder: Arc<dyn AcmeResponder>,
}

/// Answers validation requests.
pub trait AcmeResponder: Send + Sync {
    /// Takes a connection over. It is called on a worker thread, and must not block.
    fn take(&self, socket: OwnedFd);
}

impl fmt::Debug for AcmeChallenges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcmeChallenges")
            .field("requests", &self.requests)
            .finish_non_exhaustive()
    }
}
