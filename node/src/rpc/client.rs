//! The RPC client.

use std::time::Duration;

use futures_util::future::join_all;
use guideway_consensus::Consensus;
use guideway_plan::NodeId;
use guideway_state::state::Applied;

use super::{RpcRequest, RpcResponse, encode};

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Sends peer RPCs. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RpcClient {
    consensus: Consensus,
}

/// The result of a fan-out.
#[derive(Debug)]
pub(crate) struct FanOut<A> {
    /// Ordered by node ID.
    pub(crate) responses: Vec<(NodeId, A)>,
    /// Nodes that timed out or had no result.
    pub(crate) silent: Vec<NodeId>,
}

impl RpcClient {
    pub(crate) fn new(consensus: Consensus) -> RpcClient {
        RpcClient { consensus }
    }

    /// The live nodes, ordered by ID.
    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        self.live_nodes_where(|_, _| true)
    }

    /// The live nodes, without witnesses, whose ID and name satisfy `wanted`.
    pub(crate) fn live_nodes_where(&self, wanted: impl Fn(NodeId, &str) -> bool) -> Vec<NodeId> {
        let state = self.consensus.state();
        let live = state.serving_nodes().filter(|(_, record)| record.live);
        let wanted = live.filter(|(node, record)| wanted(*node, &record.facts.name));
        wanted.map(|(node, _)| node).collect()
    }

    /// The nodes that are down, but may only be paused. An answer about sessions is incomplete without them.
    pub(crate) fn paused_nodes_where(&self, wanted: impl Fn(NodeId, &str) -> bool) -> Vec<NodeId> {
        let (state, now) = (self.consensus.state(), self.consensus.time());
        let paused = state
            .serving_nodes()
            .filter(|(node, record)| record.may_be_paused(now) && wanted(*node, &record.facts.name));
        paused.map(|(node, _)| node).collect()
    }

    /// Calls one node; `read` extracts the expected response variant.
    pub(crate) async fn call_peer<A>(
        &self,
        node: NodeId,
        request: &RpcRequest,
        read: impl Fn(RpcResponse) -> Option<A>,
    ) -> Option<A> {
        let response = self.consensus.call_peer(node, encode(request), TIMEOUT).await;
        let response = response
            .map_err(|error| tracing::debug!(%error, "peer RPC failed"))
            .ok()?;
        read(serde_json::from_slice(&response).ok()?)
    }

    /// Calls several nodes concurrently, each with its own request.
    pub(crate) async fn call_each<A>(
        &self,
        requests: Vec<(NodeId, RpcRequest)>,
        read: impl Fn(RpcResponse) -> Option<A> + Copy,
    ) -> FanOut<A> {
        let calls = requests.iter().map(async |(node, request)| {
            tokio::select! {
                response = self.call_peer(*node, request, read) => response,
                () = self.marked_down(*node) => None,
            }
        });
        let mut results = FanOut {
            responses: Vec::new(),
            silent: Vec::new(),
        };
        let nodes = requests.iter().map(|(node, _)| *node);
        for (node, response) in nodes.zip(join_all(calls).await) {
            match response {
                Some(response) => results.responses.push((node, response)),
                None => results.silent.push(node),
            }
        }
        results
    }

    /// Resolves when a node that is live now is marked down, which is long before a call to it would time out.
    async fn marked_down(&self, node: NodeId) {
        let mut applied = self.consensus.watch();
        let is_live = |applied: &Applied| applied.state.node(node).is_some_and(|record| record.live);
        let was_live = is_live(&applied.borrow());
        if !was_live || applied.wait_for(|applied| !is_live(applied)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Sends the same request to every live node.
    pub(crate) async fn call_all<A>(
        &self,
        request: &RpcRequest,
        read: impl Fn(RpcResponse) -> Option<A> + Copy,
    ) -> FanOut<A> {
        let nodes = self.live_nodes().into_iter();
        self.call_each(nodes.map(|node| (node, request.clone())).collect(), read)
            .await
    }

    /// Like [`RpcClient::call_all`], for a question about sessions. A node that may only be paused counts as silent.
    pub(crate) async fn call_all_with_sessions<A>(
        &self,
        request: &RpcRequest,
        read: impl Fn(RpcResponse) -> Option<A> + Copy,
    ) -> FanOut<A> {
        let paused = self.paused_nodes_where(|_, _| true);
        let mut results = self.call_all(request, read).await;
        results.silent.extend(paused);
        results
    }
}
