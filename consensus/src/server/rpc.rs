//! Peer RPCs that the application defines; consensus only transports them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use guideway_plan::NodeId;

use crate::raft::context::Context;
use crate::transport::{Call, CallError, REQUEST_LIMIT, RESPONSE_LIMIT, Reply};

/// Why a peer RPC failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRpcError {
    /// No such member.
    #[error("node {node} is not a member")]
    NotAMember {
        /// The target node.
        node: NodeId,
    },
    /// The request exceeds the size limit, and was not sent.
    #[error("the request is {bytes} bytes long; the limit is {limit}")]
    QuestionTooLong {
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The response exceeds the size limit.
    #[error("the response of node {node} is {bytes} bytes long; the limit is {limit}: narrow the request")]
    AnswerTooLong {
        /// The name of the target node.
        node: String,
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The request timed out.
    #[error("request to node {node} failed: timeout after {waited:?}")]
    TimedOut {
        /// The name of the target node.
        node: String,
        /// The time spent waiting.
        waited: Duration,
    },
    /// The node is unreachable or refused the request, or the response was lost.
    #[error("request to node {node} failed: {problem}")]
    NoAnswer {
        /// The name of the target node.
        node: String,
        /// The cause of the failure.
        problem: String,
    },
}

/// Sends and serves the application's peer RPCs.
pub(crate) struct ApplicationRpc {
    context: Arc<Context>,
}

impl ApplicationRpc {
    pub(crate) fn new(context: Arc<Context>) -> ApplicationRpc {
        ApplicationRpc { context }
    }

    /// Sends a request to a member. A request to this node bypasses the network.
    pub(crate) async fn call_peer(
        &self,
        node: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerRpcError> {
        if request.len() > REQUEST_LIMIT {
            return Err(PeerRpcError::QuestionTooLong {
                bytes: request.len(),
                limit: REQUEST_LIMIT,
            });
        }
        let name = || self.context.applied.name_or_id(node);
        if node == self.context.node_id() {
            let reply = tokio::time::timeout(timeout, (self.context.config.answers)(request)).await;
            return match reply {
                Ok(reply) if reply.len() > RESPONSE_LIMIT => Err(PeerRpcError::AnswerTooLong {
                    node: name(),
                    bytes: reply.len(),
                    limit: RESPONSE_LIMIT,
                }),
                Ok(reply) => Ok(reply),
                Err(_) => Err(PeerRpcError::TimedOut {
                    node: name(),
                    waited: timeout,
                }),
            };
        }
        let target = self
            .context
            .members
            .target(node.0)
            .ok_or(PeerRpcError::NotAMember { node })?;
        let reply = self
            .context
            .peers
            .call_opaque(&target, Call::Ask, request, timeout)
            .await;
        reply.map_err(|error| match error {
            CallError::TimedOut { waited, .. } => PeerRpcError::TimedOut { node: name(), waited },
            other => PeerRpcError::NoAnswer {
                node: name(),
                problem: other.to_string(),
            },
        })
    }

    /// Handles a request from a peer.
    pub(crate) async fn handle(&self, request: Bytes) -> Reply {
        let reply = (self.context.config.answers)(request).await;
        if reply.len() > RESPONSE_LIMIT {
            return Reply::unavailable(format!(
                "the response is {} bytes long; the limit is {RESPONSE_LIMIT}: narrow the request",
                reply.len()
            ));
        }
        Reply::Done(reply)
    }
}
