//! Per-tenant queues for the work that a request causes on other nodes.
//!
//! The Raft log and the peer RPCs serve requests in order of arrival. Each tenant, or user outside one, has only a few requests there at
//! a time, so the others wait behind those and not behind its backlog. Administrators do not queue. The request timeout bounds the wait.

use guideway_state::Command;

use crate::audit::Slot;
use crate::context::{Server, is_administrator};
use crate::http::limits::{KeyedPermit, KeyedSemaphore};
use crate::http::metrics::Waiting;
use crate::http::status::Status;
use crate::request::caller::Caller;

/// A write takes one permit, and another for each this many bytes.
const BYTES_PER_PERMIT: usize = 128 * 1024;

#[derive(Default)]
pub(super) struct Queues {
    writes: KeyedSemaphore<String, 32>,
    queries: KeyedSemaphore<String, 8>,
    /// Separate from the queries, because each takes seconds.
    rollouts: KeyedSemaphore<String, 16>,
}

impl Server {
    /// Waits for the caller's turn to propose a command.
    pub(crate) async fn queue_write(&self, caller: &Caller, command: &Command) -> Option<KeyedPermit> {
        let count = || 1 + serde_json::to_vec(command).map_or(0, |json| json.len() / BYTES_PER_PERMIT);
        self.queue((&self.queues.writes, "writes"), caller, count).await
    }

    /// Reserves the audit log's queue slot for a write.
    pub(crate) async fn admit_audited(&self, caller: &Caller) -> Result<Slot, Status> {
        let tenant = caller.tenant().filter(|_| !is_administrator(self, caller));
        self.audit.admit_write(tenant).await
    }

    /// Waits for the caller's turn to query other nodes.
    pub(crate) async fn queue_query(&self, caller: &Caller) -> Option<KeyedPermit> {
        self.queue((&self.queues.queries, "queries"), caller, || 1).await
    }

    /// Waits for the caller's turn to have the nodes observe a rollout.
    pub(crate) async fn queue_rollout(&self, caller: &Caller) -> Option<KeyedPermit> {
        self.queue((&self.queues.rollouts, "rollouts"), caller, || 1).await
    }

    async fn queue<const PERMITS: u32>(
        &self,
        (queue, label): (&KeyedSemaphore<String, PERMITS>, &'static str),
        caller: &Caller,
        count: impl FnOnce() -> usize,
    ) -> Option<KeyedPermit> {
        if is_administrator(self, caller) {
            return None;
        }
        let _waiting = Waiting::in_queue(label);
        Some(queue.acquire(caller.queue().to_owned(), count()).await)
    }
}
