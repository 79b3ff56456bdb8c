//! Connects the ACME client to this node: to Raft, peers and hooks on the leader, and to the ports on every node.

mod ports;
pub(crate) mod responder;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use guideway_acme::{Cluster, Readiness};
use guideway_config::Acme;
use guideway_consensus::Consensus;
use guideway_plan::node::Role;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::AcmeChallenge;
use guideway_resources::sealing::Sealer;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use tokio::sync::watch;

use crate::controllers::node_name::node_name;
use crate::data_path::ChallengeState;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse};
use crate::system::hook::{self, HookError};

/// How long a report may take to be committed and applied; then the client reads the state again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Orders certificates while this node leads. Runs until it is dropped.
pub(crate) async fn run(consensus: Consensus, config: Acme) {
    let rpc = RpcClient::new(consensus.clone());
    guideway_acme::run(Arc::new(RaftCluster { consensus, rpc, config })).await;
}

struct RaftCluster {
    consensus: Consensus,
    rpc: RpcClient,
    config: Acme,
}

impl Cluster for RaftCluster {
    fn watch(&self) -> watch::Receiver<Applied> {
        self.consensus.watch()
    }

    fn leader_term(&self) -> Option<u64> {
        let status = self.consensus.status();
        (status.role == Role::Leader).then_some(status.term)
    }

    fn time(&self) -> UnixMillis {
        self.consensus.agreed_time()
    }

    fn sealer(&self) -> &dyn Sealer {
        self.consensus.credentials().sealing()
    }

    fn linearizable(&self) -> BoxFuture<'_, Option<Applied>> {
        Box::pin(async move { self.consensus.linearizable().await.ok() })
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, String>> {
        let applied = Box::pin(async move {
            let committed = self.consensus.propose(command).await;
            let committed = committed.map_err(|error| error.to_string())?;
            let (index, mut states) = (committed.index, self.consensus.watch());
            let is_applied = states.wait_for(|applied| applied.index >= index).await.is_ok();
            is_applied
                .then_some(committed.outcome)
                .ok_or_else(|| "the node is stopping".to_owned())
        });
        Box::pin(async move {
            let result = tokio::time::timeout(self.consensus.timeout(PROPOSE_TIMEOUT), applied).await;
            result.unwrap_or_else(|_| Err("timed out".to_owned()))
        })
    }

    fn readiness<'a>(&'a self, challenges: &'a [AcmeChallenge]) -> BoxFuture<'a, Readiness> {
        Box::pin(async move {
            let request = RpcRequest::AcmeChallenges(challenges.to_vec());
            let results = self.rpc.call_all(&request, challenge_state).await;
            let silent = results.silent.into_iter().map(|node| (node, ChallengeState::Unknown));
            let states = results.responses.into_iter().chain(silent);
            let Some((state, node)) = states.map(|(node, state)| (state, node)).max() else {
                return Readiness::Pending("no node is live".to_owned());
            };
            let node = node_name(&self.consensus, node);
            match state {
                ChallengeState::Answered => Readiness::Ready { caveat: None },
                ChallengeState::Doubtful(caveat) => Readiness::Ready { caveat: Some(caveat) },
                ChallengeState::Unknown => Readiness::Pending(format!("node {node} does not confirm it; see its log")),
                ChallengeState::Failed(problem) => Readiness::Failed(format!("node {node} {problem}")),
            }
        })
    }

    fn run_hook<'a>(&'a self, name: &'a str, arguments: [&'a str; 3]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let node = node_name(&self.consensus, self.consensus.node_id());
            let Some(path) = self.config.hooks.get(name) else {
                return Err(format!(
                    "acme.hooks of node {node} does not have it; add it to every node's configuration file, and reload them"
                ));
            };
            let result = hook::run(path, &arguments, self.config.hook_timeout).await;
            result.map_err(|error| match error {
                HookError::Run(source) => format!("node {node} cannot run it: {source}; check its path in acme.hooks"),
                HookError::Exit { status, output } => format!("{status}{output}"),
                HookError::Timeout { after, output } => {
                    format!("killed after {}s (acme.hook_timeout){output}", after.as_secs())
                }
            })
        })
    }
}

fn challenge_state(response: RpcResponse) -> Option<ChallengeState> {
    match response {
        RpcResponse::AcmeChallenges(state) => Some(state),
        _ => None,
    }
}
