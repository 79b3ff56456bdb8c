//! Handles requests from peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use guideway_identity::{Joiner, Validity};
use guideway_model::Outcome;
use guideway_model::admin_request::Act;
use guideway_model::command::Command;
use guideway_model::digest::Digest;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use rustls_pki_types::UnixTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::identity::file::Identity;
use crate::membership::key_rotation::ClusterKeyRotator;
use crate::raft::context::{Context, blocking};
use crate::raft::instance::Running;
use crate::raft::messages::{JoinRequest, JoinResponse, Pong};
use crate::raft::propose::Proposer;
use crate::raft::{read, status};
use crate::runtime::metrics;
use crate::runtime::raft_types::Types;
use crate::server::admin::Admin;
use crate::server::rpc::ApplicationRpc;
use crate::transport::authentication::{Caller, MemberList, RemotePeer};
use crate::transport::snapshot::{Frames, Preamble};
use crate::transport::{Answer, Call, Levels, Service, append};

/// Routes each peer request to the component that serves it.
pub(crate) struct Handler {
    context: Arc<Context>,
    proposer: Arc<Proposer>,
    cluster_keys: Arc<ClusterKeyRotator>,
    rpc: Arc<ApplicationRpc>,
    admin: Admin,
    resigned: AtomicBool,
}

impl Handler {
    pub(crate) fn new(
        context: Arc<Context>,
        proposer: Arc<Proposer>,
        cluster_keys: Arc<ClusterKeyRotator>,
        rpc: Arc<ApplicationRpc>,
        admin: Admin,
    ) -> Handler {
        Handler {
            context,
            proposer,
            cluster_keys,
            rpc,
            admin,
            resigned: AtomicBool::new(false),
        }
    }

    /// Reports in every later ping response that this node must not be made leader.
    pub(crate) fn resign(&self) {
        self.resigned.store(true, Ordering::Relaxed);
    }

    fn raft_is_down(&self) -> Answer {
        Answer::unavailable(
            self.context
                .raft
                .problem()
                .unwrap_or_else(|| "the node is starting or shutting down".to_owned()),
        )
    }

    async fn append(&self, request: AppendEntriesRequest<Types>) -> Answer {
        let Some(running) = self.context.raft.running() else {
            return self.raft_is_down();
        };
        // A heartbeat has none, and is answered all the same.
        if !request.entries.is_empty()
            && let Err(full) = self.context.space.guard_log(self.context.id())
        {
            return Answer::unavailable(self.context.applied.named(&full));
        }
        raft_answer(running.raft.append_entries(request).await)
    }

    async fn give_place(&self, visitor: &RemotePeer, question: JoinRequest) -> JoinResponse {
        let Caller::Joiner(joiner) = &visitor.caller else {
            return JoinResponse::Undecided("the caller is already a member".to_owned());
        };
        let act = Act::Join {
            token: joiner.token.clone(),
        };
        let name = question.facts.name.clone();
        let mut place = None;
        let work = async {
            let (given, index) = self.admit(joiner, question).await;
            let done = match &given {
                JoinResponse::Given { .. } => Ok(((), index)),
                JoinResponse::Refused(refusal) => Err(refusal.to_string()),
                JoinResponse::Undecided(problem) => Err(problem.clone()),
            };
            place = Some(given);
            done
        };
        let written = self.admin.errand((name, visitor.from), act, work).await;
        place.unwrap_or_else(|| JoinResponse::Undecided(written.err().unwrap_or_default()))
    }

    async fn admit(&self, joiner: &Joiner, question: JoinRequest) -> (JoinResponse, Option<u64>) {
        let name = question.facts.name.clone();
        let command = Command::Admit {
            node: question.facts,
            key: Digest(joiner.key.0),
            token: joiner.token.clone(),
            secret: Digest(joiner.secret.0),
        };
        let (node, index) = match self.proposer.propose(&command).await {
            Ok(committed) => match committed.outcome {
                Outcome::NodeId(node) => (node, Some(committed.index)),
                Outcome::Refused(refusal) => return (JoinResponse::Refused(refusal), None),
                Outcome::Done | Outcome::Object(_) | Outcome::Together(_) => {
                    let problem = "the join command returned no node ID".to_owned();
                    return (JoinResponse::Undecided(problem), None);
                }
            },
            Err(error) => return (JoinResponse::Undecided(self.context.applied.named(&error)), None),
        };
        let subject = question.names.subject(&Identity::new(
            node,
            self.context.identity.cluster.clone(),
            name.clone(),
        ));
        let validity = Validity::starting(UnixTime::now(), self.context.credentials.life());
        let keyring = self.context.credentials.keyring();
        let authority = keyring.active();
        let place = match authority.issue_node(&subject, &joiner.public_key, validity) {
            Ok(certificate) => {
                tracing::info!(node = name, id = %node, token = joiner.token, "node joined the cluster");
                JoinResponse::Given {
                    node,
                    cluster: self.context.identity.cluster.clone(),
                    certificate,
                    authority: authority.certificate_pem().to_owned(),
                    authority_key: authority.key_pem(),
                    sealing_key: keyring.sealing().text(),
                    keyring: keyring.is_rotated().then(|| Box::new(keyring.stored())),
                    roster: MemberList::of(&self.context.applied.current()),
                }
            }
            Err(error) => JoinResponse::Undecided(error.to_string()),
        };
        (place, index)
    }

    /// Stores the chunks of a snapshot as they come, then has Raft install it.
    async fn receive(&self, running: Running, mut frames: Frames) -> Result<Answer, Answer> {
        let bad = |error: std::io::Error| Answer::bad_request(error.to_string());
        let failed = |error: std::io::Error| Answer::unavailable(error.to_string());
        let crashed = |error: crate::config::error::StartError| Answer::unavailable(error.to_string());
        let preamble: Preamble = read(&frames.next().await.map_err(bad)?)?;
        let snapshots = running.snapshots.clone();
        let mut writer = blocking(move || snapshots.begin())
            .await
            .map_err(crashed)?
            .map_err(failed)?;
        for _ in 0..preamble.chunks {
            let chunk = frames.next().await.map_err(bad)?;
            // A disk that is filled by a snapshot would stop the log, too.
            self.context
                .space
                .guard_here(self.context.id())
                .map_err(|full| Answer::unavailable(self.context.applied.named(&full)))?;
            let written = blocking(move || writer.push_chunk(&chunk).map(|()| writer))
                .await
                .map_err(crashed)?;
            writer = written.map_err(failed)?;
        }
        let snapshot = writer.finish().map_err(failed)?;
        metrics::snapshot_received(snapshot.bytes());
        tracing::info!(covers = %preamble.meta, bytes = snapshot.bytes(), "received a snapshot from the leader");
        let snapshot = openraft::Snapshot {
            meta: preamble.meta,
            snapshot,
        };
        Ok(raft_answer(
            running.raft.install_full_snapshot(preamble.vote, snapshot).await,
        ))
    }
}

impl Service for Handler {
    fn cluster(&self) -> &str {
        &self.context.identity.cluster
    }

    fn node(&self) -> u64 {
        self.context.id()
    }

    fn levels(&self) -> &Levels {
        &self.context.levels
    }

    fn members_changed(&self) -> watch::Receiver<u64> {
        self.context.trust.members_changed()
    }

    async fn answer(&self, visitor: &RemotePeer, call: Call, body: Bytes) -> Answer {
        match call {
            Call::Ping => Answer::json(&Pong {
                incarnation: self.context.config.incarnation,
                space: self.context.space.report(),
                resigned: self.resigned.load(Ordering::Relaxed),
                disk: self.context.raft.disk_latency(),
                problem: self.context.raft.problem(),
                key_step: self.cluster_keys.key_step(),
            }),
            Call::Figures => Answer::json(&status::own_figures(&self.context)),
            Call::Ask => self.rpc.answer_question(body).await,
            Call::Propose => match self.proposer.propose_for_another(&body).await {
                Ok(handed) => Answer::json(&handed),
                Err(error) => Answer::bad_request(error.to_string()),
            },
            Call::ReadIndex => Answer::json(&read::read_index(&self.context).await),
            Call::Join => match serde_json::from_slice(&body) {
                Ok(question) => Answer::json(&self.give_place(visitor, question).await),
                Err(error) => Answer::bad_request(error.to_string()),
            },
            // The connection of a member that was just removed may still be open.
            Call::Keyring => match self.context.trust.judge_again(&visitor.caller) {
                Ok(()) => Answer::json(&self.context.credentials.keyring().sent()),
                Err(stranger) => Answer::forbidden(stranger.to_string()),
            },
            Call::MemberList => Answer::json(&MemberList::of(&self.context.applied.current())),
            Call::Submit
            | Call::Rotate
            | Call::Remove
            | Call::Loss
            | Call::Recover
            | Call::Finalize
            | Call::RotateKeys => self.admin.answer_beside(visitor, call, body).await,
            Call::Append => match append::decode(body) {
                Ok(request) => self.append(request).await,
                Err(error) => Answer::bad_request(error.to_string()),
            },
            Call::Vote | Call::PreVote | Call::TransferLeader => match self.context.raft.running() {
                Some(running) => raft_call(&running, call, body).await,
                None => self.raft_is_down(),
            },
            Call::Snapshot => Answer::bad_request("a snapshot must be sent as a stream of frames"),
        }
    }

    async fn receive_snapshot(&self, frames: Frames) -> Answer {
        match self.context.raft.running() {
            Some(running) => self.receive(running, frames).await.unwrap_or_else(|answer| answer),
            None => self.raft_is_down(),
        }
    }
}

async fn raft_call(running: &Running, call: Call, body: Bytes) -> Answer {
    let raft = &running.raft;
    match call {
        Call::Vote => match read::<VoteRequest<Types>>(&body) {
            Ok(request) => raft_answer(raft.vote(request).await),
            Err(answer) => answer,
        },
        Call::PreVote => match read::<VoteRequest<Types>>(&body) {
            Ok(request) => raft_answer(raft.pre_vote(request).await),
            Err(answer) => answer,
        },
        _ => match read::<TransferLeaderRequest<Types>>(&body) {
            Ok(request) => raft_answer(raft.handle_transfer_leader(request).await),
            Err(answer) => answer,
        },
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Answer> {
    serde_json::from_slice(body).map_err(|error| Answer::bad_request(error.to_string()))
}

fn raft_answer<T: Serialize, E: std::fmt::Display>(answer: Result<T, E>) -> Answer {
    match answer {
        Ok(answer) => Answer::json(&answer),
        Err(fatal) => Answer::unavailable(fatal.to_string()),
    }
}
