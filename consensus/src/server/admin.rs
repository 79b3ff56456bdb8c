//! Audited administrative requests from local commands and joining nodes.
//!
//! What a command on this node's machine, or a node that joins, may have the node do. Each is written down by whoever
//! [`crate::Config::ledger`] leads to: a place for its line is taken first, so that nothing is done that could not be
//! written down.

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use guideway_model::admin_request::{Act, Errand};
use guideway_model::command::Command;
use guideway_model::{NodeId, Outcome, wire};
use hyper::StatusCode;

use crate::backup::recover::Recovery;
use crate::config::audit::WriteErrand;
use crate::membership;
use crate::membership::finalize;
use crate::membership::key_rotation::ClusterKeyRotator;
use crate::membership::renewal::NodeKeyRotator;
use crate::raft::context::Context;
use crate::raft::messages::Beside;
use crate::raft::propose::{Handed, ProposeError, Proposer};
use crate::transport::authentication::{Caller, RemotePeer};
use crate::transport::{Answer, Call};

/// What was done, and at which index of the log if at one.
type Done<T> = Result<(T, Option<u64>), String>;

/// Runs and audits administrative requests.
pub(crate) struct Admin {
    context: Arc<Context>,
    proposer: Arc<Proposer>,
    node_key: Arc<NodeKeyRotator>,
    cluster_keys: Arc<ClusterKeyRotator>,
    recovery: Recovery,
}

impl Admin {
    pub(crate) fn new(
        context: Arc<Context>,
        proposer: Arc<Proposer>,
        node_key: Arc<NodeKeyRotator>,
        cluster_keys: Arc<ClusterKeyRotator>,
        recovery: Recovery,
    ) -> Admin {
        Admin {
            context,
            proposer,
            node_key,
            cluster_keys,
            recovery,
        }
    }

    /// Answers what only a command on the node's own machine may ask.
    pub(crate) async fn answer_beside(&self, visitor: &RemotePeer, call: Call, body: Bytes) -> Answer {
        if !matches!(&visitor.caller, Caller::Member(member) if member.number == self.context.id()) {
            return Answer::forbidden("this request is accepted only from a command on the node's own machine");
        }
        let who = (self.context.config.facts.name.clone(), visitor.from);
        match call {
            Call::Submit => self.invite_for(who, &body).await,
            Call::Rotate => {
                let work = async { whole(self.node_key.rotate().await.map(|key| (key, None))) };
                Answer::json(&self.errand(who, Act::RotateKey, work).await)
            }
            Call::Remove => match serde_json::from_slice::<NodeId>(&body) {
                Ok(node) => {
                    let work = async {
                        whole(
                            membership::remove_node(&self.context, &self.proposer, node)
                                .await
                                .map(|index| ((), Some(index))),
                        )
                    };
                    Answer::json(&self.errand(who, Act::Remove { node }, work).await)
                }
                Err(error) => Answer::bad_request(error.to_string()),
            },
            Call::Recover => {
                let work = async { whole(self.recovery.recover().await.map(|loss| (loss, None))) };
                Answer::json(&self.errand(who, Act::Recover, work).await)
            }
            Call::Finalize => match serde_json::from_slice::<bool>(&body) {
                Ok(true) => Answer::json(
                    &whole(finalize::finalize(&self.context, &self.proposer, true).await)
                        .map(|(finalized, _)| finalized),
                ),
                Ok(false) => {
                    let work = async { whole(finalize::finalize(&self.context, &self.proposer, false).await) };
                    Answer::json(&self.errand(who, Act::Finalize, work).await)
                }
                Err(error) => Answer::bad_request(error.to_string()),
            },
            Call::RotateKeys => match serde_json::from_slice(&body) {
                Ok(extent) => {
                    let work = async {
                        whole(
                            self.cluster_keys
                                .rotate_keys(extent)
                                .await
                                .map(|rotated| (rotated, None)),
                        )
                    };
                    Answer::json(&self.errand(who, Act::RotateClusterKeys, work).await)
                }
                Err(error) => Answer::bad_request(error.to_string()),
            },
            Call::Loss => {
                let loss: Beside<_> = self.recovery.loss().await.map_err(|error| error.to_string());
                Answer::json(&loss)
            }
            other => Answer::bad_request(format!("{} is not an admin request", other.name())),
        }
    }

    /// Carries an errand out and has it written down, also if whoever asked goes away meanwhile.
    pub(crate) async fn errand<T>(
        &self,
        (by, from): (String, IpAddr),
        act: Act,
        work: impl Future<Output = Done<T>>,
    ) -> Beside<T> {
        let write = (self.context.config.ledger)().await?;
        let mut line = Line {
            write: Some(write),
            errand: Errand {
                act,
                by,
                from,
                index: None,
                outcome: Err(
                    "the client disconnected before the operation finished; it may have taken effect".to_owned(),
                ),
            },
        };
        let done = work.await.map_err(|problem| self.context.applied.named(&problem));
        line.errand.index = done.as_ref().ok().and_then(|(_, index)| *index);
        line.errand.outcome = done.as_ref().map(|_| ()).map_err(Clone::clone);
        done.map(|(answer, _)| answer)
    }

    /// Has a token to join with, which was made beside this node, told to the cluster.
    async fn invite_for(&self, who: (String, IpAddr), bytes: &[u8]) -> Answer {
        let command = match wire::decode_proposal(bytes) {
            Ok(proposal) => proposal.command,
            Err(error) => return Answer::bad_request(error.to_string()),
        };
        let Command::CreateJoinToken { id, .. } = &command else {
            return Answer::bad_request("this request can only create join tokens");
        };
        let act = Act::Invite { token: id.clone() };
        let mut handed = None;
        let told = async {
            let committed = self.proposer.propose(&command).await;
            let done = match &committed {
                Ok(committed) => match &committed.outcome {
                    Outcome::Refused(refusal) => Err(refusal.to_string()),
                    _ => Ok(((), Some(committed.index))),
                },
                Err(error) => Err(error.to_string()),
            };
            handed = Some(match committed {
                Ok(committed) => {
                    // Who asks next asks this node: a joining one with the token that this made.
                    self.context.applied_here(committed.index).await;
                    Handed::Committed(committed)
                }
                Err(error) => Handed::Failed(error),
            });
            done
        };
        let written = self.errand(who, act, told).await;
        match (handed, written) {
            // Only this node knows the name of the node that these errors are about.
            (Some(Handed::Failed(ProposeError::DiskFull { .. } | ProposeError::Unconfirmed { .. })), Err(problem)) => {
                let status = StatusCode::CONFLICT;
                Answer::NotDone { status, problem }
            }
            (Some(handed), _) => Answer::json(&handed),
            (None, written) => Answer::unavailable(written.err().unwrap_or_default()),
        }
    }
}

/// The line of an errand, which is written when it is dropped.
struct Line {
    write: Option<WriteErrand>,
    errand: Errand,
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(write) = self.write.take() {
            write(self.errand.clone());
        }
    }
}

fn whole<T, E: std::fmt::Display>(done: Result<(T, Option<u64>), E>) -> Done<T> {
    done.map_err(|error| error.to_string())
}
