//! Gives the Kubernetes mirror access to Raft.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use guideway_consensus::Consensus;
use guideway_kubernetes::Cluster;
use guideway_plan::node::Role;
use guideway_resources::meta::UnixMillis;
use guideway_resources::sealing::Sealer;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::sync::watch;

/// How long a batch may take to be committed and applied; then the mirror compares both sides again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Mirrors every KubernetesSource while this node leads. Runs until it is dropped.
pub(super) async fn run(consensus: Consensus) {
    guideway_kubernetes::run(Arc::new(RaftCluster(consensus))).await;
}

struct RaftCluster(Consensus);

impl Cluster for RaftCluster {
    fn watch(&self) -> watch::Receiver<Applied> {
        self.0.watch()
    }

    fn leader_term(&self) -> Option<u64> {
        let status = self.0.status();
        (status.role == Role::Leader).then_some(status.term)
    }

    fn time(&self) -> UnixMillis {
        self.0.agreed_time()
    }

    fn sealer(&self) -> &dyn Sealer {
        self.0.credentials().sealing()
    }

    fn linearizable(&self) -> BoxFuture<'_, Option<Applied>> {
        Box::pin(async move { self.0.linearizable().await.ok() })
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, String>> {
        let applied = Box::pin(async move {
            let committed = self.0.propose(command).await.map_err(|error| error.to_string())?;
            let (index, mut states) = (committed.index, self.0.watch());
            let is_applied = states.wait_for(|applied| applied.index >= index).await.is_ok();
            is_applied
                .then_some(committed.outcome)
                .ok_or_else(|| "the node is stopping".to_owned())
        });
        Box::pin(async move {
            let result = tokio::time::timeout(self.0.timeout(PROPOSE_TIMEOUT), applied).await;
            result.unwrap_or_else(|_| Err("timed out".to_owned()))
        })
    }
}
