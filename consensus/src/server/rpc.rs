//! Opaque requests between members, carried for other crates.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use guideway_model::NodeId;
use tokio::sync::Semaphore;

use crate::raft::context::Context;
use crate::runtime::metrics;
use crate::transport::{ANSWER_LIMIT, Answer, Call, CallError, QUESTION_LIMIT};

/// Further requests queue until their callers time out.
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Why a question has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// No such member.
    #[error("node {node} is not a member")]
    NotAMember {
        /// Who was to be asked.
        node: NodeId,
    },
    /// The question is too long; nobody was asked.
    #[error("the request is {bytes} bytes long; the limit is {limit}")]
    QuestionTooLong {
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The answer is too long.
    #[error("the response of node {node} is {bytes} bytes long; the limit is {limit}: narrow the request")]
    AnswerTooLong {
        /// Who was asked.
        node: NodeId,
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The answer did not come in time.
    #[error("request to node {node} failed: timeout after {waited:?}")]
    TimedOut {
        /// Who was asked.
        node: NodeId,
        /// How long.
        waited: Duration,
    },
    /// It cannot be reached, or refused, or the answer was lost.
    #[error("request to node {node} failed: {problem}")]
    NoAnswer {
        /// Who was asked.
        node: NodeId,
        /// What happened.
        problem: String,
    },
}

/// Sends and serves the application's peer RPCs.
pub(crate) struct ApplicationRpc {
    context: Arc<Context>,
    permits: Semaphore,
}

impl ApplicationRpc {
    pub(crate) fn new(context: Arc<Context>) -> ApplicationRpc {
        ApplicationRpc {
            context,
            permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
        }
    }

    /// Asks a member; this node answers itself without the network.
    pub(crate) async fn ask(&self, node: NodeId, question: Bytes, patience: Duration) -> Result<Bytes, AskError> {
        if question.len() > QUESTION_LIMIT {
            return Err(AskError::QuestionTooLong {
                bytes: question.len(),
                limit: QUESTION_LIMIT,
            });
        }
        if node == self.context.node_id() {
            let answer = tokio::time::timeout(patience, self.own_answer(question)).await;
            return match answer {
                Ok(answer) if answer.len() > ANSWER_LIMIT => Err(AskError::AnswerTooLong {
                    node,
                    bytes: answer.len(),
                    limit: ANSWER_LIMIT,
                }),
                Ok(answer) => Ok(answer),
                Err(_) => Err(AskError::TimedOut { node, waited: patience }),
            };
        }
        let target = self
            .context
            .members
            .target(node.0)
            .ok_or(AskError::NotAMember { node })?;
        let answer = self
            .context
            .peers
            .call_opaque(&target, Call::Ask, question, patience)
            .await;
        answer.map_err(|error| match error {
            CallError::TimedOut { waited, .. } => AskError::TimedOut { node, waited },
            other => AskError::NoAnswer {
                node,
                problem: other.to_string(),
            },
        })
    }

    /// Answers what another member asks.
    pub(crate) async fn answer_question(&self, question: Bytes) -> Answer {
        let answer = self.own_answer(question).await;
        if answer.len() > ANSWER_LIMIT {
            return Answer::unavailable(format!(
                "the response is {} bytes long; the limit is {ANSWER_LIMIT}: narrow the request",
                answer.len()
            ));
        }
        Answer::Done(answer)
    }

    async fn own_answer(&self, question: Bytes) -> Bytes {
        let waiting = metrics::QuestionWait::start();
        // Never closed, so there always is a permit in the end.
        let _permit = self.permits.acquire().await;
        drop(waiting);
        (self.context.config.answers)(question).await
    }
}
