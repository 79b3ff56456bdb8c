//! Audited administrative requests from local commands and joining nodes.
//!
//! Each request is recorded in [`crate::Config::ledger`]. Capacity for the record is reserved first, so no operation
//! runs unaudited.

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use guideway_plan::NodeId;
use guideway_state::admin_request::{Act, AdminRequest};
use guideway_state::{Command, Outcome, wire};

use crate::backup::recover::Recovery;
use crate::config::audit::WriteAuditRecord;
use crate::membership;
use crate::membership::finalize::{self, FinalizeMode};
use crate::membership::key_rotation::ClusterKeyRotator;
use crate::membership::renewal::NodeKeyRotator;
use crate::raft::context::Context;
use crate::raft::messages::AdminResult;
use crate::raft::propose::{ProposeResponse, Proposer};
use crate::transport::authentication::{Caller, RemotePeer};
use crate::transport::{Call, Reply};

/// An operation's result, with its log index if it has one.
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

    /// Handles a request that only a command on the node's own machine may send.
    pub(crate) async fn handle(&self, remote: &RemotePeer, call: Call, body: Bytes) -> Reply {
        if !matches!(&remote.caller, Caller::Member(member) if member.number == self.context.id()) {
            return Reply::forbidden("this request is accepted only from a command on the node's own machine");
        }
        let caller = (self.context.config.facts.name.clone(), remote.from);
        match call {
            Call::Submit => self.register_join_token(caller, &body).await,
            Call::Rotate => {
                let work = async { stringify_error(self.node_key.rotate().await.map(|key| (key, None))) };
                Reply::json(&self.audited(caller, Act::RotateKey, work).await)
            }
            Call::Remove => match serde_json::from_slice::<NodeId>(&body) {
                Ok(node) => {
                    let work = async {
                        stringify_error(
                            membership::remove_node(&self.context, &self.proposer, node)
                                .await
                                .map(|index| ((), Some(index))),
                        )
                    };
                    Reply::json(&self.audited(caller, Act::Remove { node }, work).await)
                }
                Err(error) => Reply::bad_request(error.to_string()),
            },
            Call::Recover => {
                let work = async { stringify_error(self.recovery.recover().await.map(|loss| (loss, None))) };
                Reply::json(&self.audited(caller, Act::Recover, work).await)
            }
            Call::Finalize => match serde_json::from_slice(&body) {
                Ok(mode @ FinalizeMode::DryRun) => Reply::json(
                    &stringify_error(finalize::finalize(&self.context, &self.proposer, mode).await)
                        .map(|(finalized, _)| finalized),
                ),
                Ok(mode) => {
                    let work = async { stringify_error(finalize::finalize(&self.context, &self.proposer, mode).await) };
                    Reply::json(&self.audited(caller, Act::Finalize, work).await)
                }
                Err(error) => Reply::bad_request(error.to_string()),
            },
            Call::RotateKeys => match serde_json::from_slice(&body) {
                Ok(extent) => {
                    let work = async {
                        stringify_error(
                            self.cluster_keys
                                .rotate_keys(extent)
                                .await
                                .map(|rotated| (rotated, None)),
                        )
                    };
                    Reply::json(&self.audited(caller, Act::RotateClusterKeys, work).await)
                }
                Err(error) => Reply::bad_request(error.to_string()),
            },
            Call::Loss => {
                let loss: AdminResult<_> = self.recovery.loss().await.map_err(|error| error.to_string());
                Reply::json(&loss)
            }
            other => Reply::bad_request(format!("{} is not an admin request", other.name())),
        }
    }

    /// Runs an operation and audits it, even if the caller disconnects.
    pub(crate) async fn audited<T>(
        &self,
        (by, from): (String, IpAddr),
        act: Act,
        work: impl Future<Output = Done<T>>,
    ) -> AdminResult<T> {
        let write = (self.context.config.ledger)().await?;
        let mut guard = AuditGuard {
            write: Some(write),
            record: AdminRequest {
                act,
                by,
                from,
                index: None,
                outcome: Err(
                    "the client disconnected before the operation finished; it may have taken effect".to_owned(),
                ),
            },
        };
        let done = work.await;
        guard.record.index = done.as_ref().ok().and_then(|(_, index)| *index);
        guard.record.outcome = done.as_ref().map(|_| ()).map_err(Clone::clone);
        done.map(|(reply, _)| reply)
    }

    /// Registers a join token that a local command has generated.
    async fn register_join_token(&self, caller: (String, IpAddr), bytes: &[u8]) -> Reply {
        let command = match wire::decode_proposal(bytes) {
            Ok(proposal) => proposal.command,
            Err(error) => return Reply::bad_request(error.to_string()),
        };
        let Command::CreateJoinToken { id, .. } = &command else {
            return Reply::bad_request("this request can only create join tokens");
        };
        let act = Act::Invite { token: id.clone() };
        let mut response = None;
        let work = async {
            let committed = self.proposer.propose(&command).await;
            let done = match &committed {
                Ok(committed) => match &committed.outcome {
                    Outcome::Refused(refusal) => Err(refusal.to_string()),
                    _ => Ok(((), Some(committed.index))),
                },
                Err(error) => Err(error.to_string()),
            };
            response = Some(match committed {
                Ok(committed) => {
                    // The joining node will present the token to this node, which must have applied it by then.
                    self.context.wait_applied(committed.index).await;
                    ProposeResponse::Committed(committed)
                }
                Err(error) => ProposeResponse::Failed(error),
            });
            done
        };
        let written = self.audited(caller, act, work).await;
        match (response, written) {
            (Some(response), _) => Reply::json(&response),
            (None, written) => Reply::unavailable(written.err().unwrap_or_default()),
        }
    }
}

/// An audit record that is written on drop.
struct AuditGuard {
    write: Option<WriteAuditRecord>,
    record: AdminRequest,
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        if let Some(write) = self.write.take() {
            write(self.record.clone());
        }
    }
}

fn stringify_error<T, E: std::fmt::Display>(done: Result<(T, Option<u64>), E>) -> Done<T> {
    done.map_err(|error| error.to_string())
}
