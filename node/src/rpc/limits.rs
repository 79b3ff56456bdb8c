//! Concurrency limits for the requests of API users. The cluster's own requests have none, so that users cannot delay them beyond their
//! timeouts; their senders bound them.

use guideway_consensus::QueuedRequest;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::RpcRequest;

/// Concurrent queries. Further ones queue until their callers time out.
const MAX_QUERIES: usize = 16;
/// The same for observations of a rollout, which mostly sleep. The API of each node sends 16 of one tenant.
const MAX_ROLLOUTS: usize = 128;

pub(super) struct Limits {
    queries: Semaphore,
    rollouts: Semaphore,
}

impl Limits {
    pub(super) fn new() -> Limits {
        Limits {
            queries: Semaphore::new(MAX_QUERIES),
            rollouts: Semaphore::new(MAX_ROLLOUTS),
        }
    }

    /// Waits for a permit, if the request needs one.
    pub(super) async fn acquire(&self, request: &RpcRequest) -> Option<SemaphorePermit<'_>> {
        let permits = match request {
            RpcRequest::AddressFaults
            | RpcRequest::AddressFaultsOf(_)
            | RpcRequest::AddressUse(_)
            | RpcRequest::Count { .. }
            | RpcRequest::AcmeChallenges(_)
            | RpcRequest::RebalanceCount(_)
            | RpcRequest::RebalanceClose { .. } => return None,
            RpcRequest::Rollout(_) => &self.rollouts,
            _ => &self.queries,
        };
        let _waiting = QueuedRequest::start();
        permits.acquire().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use guideway_api::ports::RolloutQuery;

    use super::*;

    #[test]
    fn rollouts_and_queries_do_not_delay_the_cluster() {
        let limits = Limits::new();
        let rollout = RpcRequest::Rollout(RolloutQuery {
            index: 0,
            routes: Vec::new(),
        });
        let held = [rollout, RpcRequest::UserEvents]
            .map(|request| Vec::from_iter(std::iter::from_fn(|| limits.acquire(&request).now_or_never().flatten())));
        assert_eq!(held.each_ref().map(Vec::len), [MAX_ROLLOUTS, MAX_QUERIES]);
        for request in [
            RpcRequest::AddressFaults,
            RpcRequest::Count {
                endpoints: Vec::new(),
                within: Vec::new(),
            },
        ] {
            assert!(limits.acquire(&request).now_or_never().is_some());
        }
    }
}
