//! Handles requests from peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use guideway_identity::{Joiner, Validity};
use guideway_plan::digest::Digest;
use guideway_state::admin_request::Act;
use guideway_state::{Command, Outcome};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest};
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
use crate::raft::{leader_contact, read, status, time};
use crate::runtime::raft_types::Types;
use crate::runtime::{clock, metrics};
use crate::server::admin::Admin;
use crate::server::rpc::ApplicationRpc;
use crate::transport::authentication::{Caller, MemberList, RemotePeer};
use crate::transport::election::VoteRequest;
use crate::transport::snapshot::{Frames, Preamble};
use crate::transport::{Call, Levels, Reply, Service, append};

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

    fn raft_is_down(&self) -> Reply {
        Reply::unavailable(
            self.context
                .raft
                .problem()
                .unwrap_or_else(|| "the node is starting or shutting down".to_owned()),
        )
    }

    async fn append(&self, request: AppendEntriesRequest<Types>) -> Reply {
        let Some(running) = self.context.raft.running() else {
            return self.raft_is_down();
        };
        // Heartbeats carry no entries, and are accepted on a full disk.
        if !request.entries.is_empty()
            && let Err(full) = self.context.space.check_append(self.context.id())
        {
            return Reply::unavailable(full.with_name(&self.context).to_string());
        }
        let response = running.raft.append_entries(request).await;
        if response.as_ref().is_ok_and(Result::is_ok) {
            self.context.contact.record_append();
        }
        raft_reply(response.map(append::Response::from))
    }

    async fn handle_join(&self, remote: &RemotePeer, request: JoinRequest) -> JoinResponse {
        let Caller::Joiner(joiner) = &remote.caller else {
            return JoinResponse::Undecided("the caller is already a member".to_owned());
        };
        let act = Act::Join {
            token: joiner.token.clone(),
        };
        let name = request.facts.name.clone();
        let mut response = None;
        let work = async {
            let (admission, index) = self.admit(joiner, request).await;
            let done = match &admission {
                JoinResponse::Given { .. } => Ok(((), index)),
                JoinResponse::Refused(refusal) => Err(refusal.to_string()),
                JoinResponse::Undecided(problem) => Err(problem.clone()),
            };
            response = Some(admission);
            done
        };
        let written = self.admin.audited((name, remote.from), act, work).await;
        response.unwrap_or_else(|| JoinResponse::Undecided(written.err().unwrap_or_default()))
    }

    async fn admit(&self, joiner: &Joiner, request: JoinRequest) -> (JoinResponse, Option<u64>) {
        if let Some(skew) = time::skew(&self.context, request.time) {
            let problem =
                format!("the new node's clock is {skew} the cluster's; synchronize it with NTP, then try again");
            return (JoinResponse::Undecided(problem), None);
        }
        let name = request.facts.name.clone();
        let command = Command::Admit {
            node: request.facts,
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
            Err(error) => return (JoinResponse::Undecided(error.to_string()), None),
        };
        let subject = request.names.subject(&Identity::new(
            node,
            self.context.identity.cluster.clone(),
            name.clone(),
        ));
        let validity = Validity::starting(UnixTime::now(), self.context.credentials.life());
        let keyring = self.context.credentials.keyring();
        let authority = keyring.active();
        let response = match authority.issue_node(&subject, &joiner.public_key, validity) {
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
        (response, index)
    }

    /// Stores the chunks of a snapshot as they come, then has Raft install it.
    async fn receive(&self, running: Running, mut frames: Frames) -> Result<Reply, Reply> {
        let bad = |error: std::io::Error| Reply::bad_request(error.to_string());
        let failed = |error: std::io::Error| Reply::unavailable(error.to_string());
        let crashed = |error: crate::config::error::StartError| Reply::unavailable(error.to_string());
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
                .check_local(self.context.id())
                .map_err(|full| Reply::unavailable(full.with_name(&self.context).to_string()))?;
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
        Ok(raft_reply(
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

    async fn handle(&self, remote: &RemotePeer, call: Call, body: Bytes) -> Reply {
        if let (Call::Ping, Caller::Member(member)) = (&call, &remote.caller) {
            self.context.timeouts.pinged_by(guideway_plan::NodeId(member.number));
        }
        match call {
            Call::Ping => Reply::json(&Pong {
                incarnation: self.context.config.incarnation,
                space: self.context.space.report(),
                resigned: self.resigned.load(Ordering::Relaxed),
                disk: self.context.raft.disk_latency(),
                problem: self.context.raft.problem(),
                key_step: self.cluster_keys.key_step(),
                has_leader: leader_contact::has_recent_contact(&self.context),
                time: clock::now(),
            }),
            Call::Stats => {
                // They take longer with each endpoint, and are partly read from the disk.
                let context = self.context.clone();
                let reply = blocking(move || Reply::json(&status::local_stats(&context))).await;
                reply.unwrap_or_else(|error| Reply::unavailable(error.to_string()))
            }
            Call::Ask => self.rpc.handle(body).await,
            Call::Propose => match self.proposer.propose_forwarded(&body).await {
                Ok(response) => Reply::json(&response),
                Err(error) => Reply::bad_request(error.to_string()),
            },
            Call::ReadIndex => Reply::json(&read::read_index(&self.context).await),
            Call::Join => match serde_json::from_slice(&body) {
                Ok(request) => Reply::json(&self.handle_join(remote, request).await),
                Err(error) => Reply::bad_request(error.to_string()),
            },
            // The connection of a member that was just removed may still be open.
            Call::Keyring => match self.context.trust.revalidate(&remote.caller) {
                Ok(()) => Reply::json(&self.context.credentials.keyring().sent()),
                Err(rejection) => Reply::forbidden(rejection.to_string()),
            },
            Call::MemberList => Reply::json(&MemberList::of(&self.context.applied.current())),
            Call::Submit
            | Call::Rotate
            | Call::Remove
            | Call::Loss
            | Call::Recover
            | Call::Finalize
            | Call::RotateKeys => self.admin.handle(remote, call, body).await,
            Call::Append => {
                self.context.timeouts.allow_for(body.len());
                match append::decode(body) {
                    Ok(request) => self.append(request).await,
                    Err(error) => Reply::bad_request(error.to_string()),
                }
            }
            Call::Vote | Call::PreVote | Call::TransferLeader => match self.context.raft.running() {
                Some(running) => raft_call(&running, call, body).await,
                None => self.raft_is_down(),
            },
            Call::Snapshot => Reply::bad_request("a snapshot must be sent as a stream of frames"),
        }
    }

    async fn receive_snapshot(&self, frames: Frames) -> Reply {
        match self.context.raft.running() {
            Some(running) => self.receive(running, frames).await.unwrap_or_else(|reply| reply),
            None => self.raft_is_down(),
        }
    }
}

async fn raft_call(running: &Running, call: Call, body: Bytes) -> Reply {
    let raft = &running.raft;
    match call {
        Call::Vote => match read::<VoteRequest>(&body) {
            Ok(request) => raft_reply(raft.vote(request.for_voter(running.metrics().vote)).await),
            Err(reply) => reply,
        },
        Call::PreVote => match read::<VoteRequest>(&body) {
            Ok(request) => raft_reply(raft.pre_vote(request.for_voter(running.metrics().vote)).await),
            Err(reply) => reply,
        },
        _ => match read::<TransferLeaderRequest<Types>>(&body) {
            Ok(request) => raft_reply(raft.handle_transfer_leader(request).await),
            Err(reply) => reply,
        },
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Reply> {
    serde_json::from_slice(body).map_err(|error| Reply::bad_request(error.to_string()))
}

fn raft_reply<T: Serialize, E: std::fmt::Display>(reply: Result<T, E>) -> Reply {
    match reply {
        Ok(reply) => Reply::json(&reply),
        Err(fatal) => Reply::unavailable(fatal.to_string()),
    }
}
