//! The calls that openraft makes.
//!
//! Votes have the timeout that openraft asks for. Appends and heartbeats get a longer one, so that a follower's slow disk
//! is not mistaken for a lost request.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::peers::Target;
use super::reversion::Reversions;
use super::snapshot::{self, Preamble};
use super::{Call, CallError, Peers, append, election};
use crate::runtime::raft_clock;
use crate::runtime::raft_types::{Types, Vote};
use crate::store::StoredSnapshot;
use crate::transport::addresses::Members;

/// How long a follower may take to store entries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a follower may take to store and install a snapshot, beside the time its bytes take at
/// [`MIN_SNAPSHOT_RATE`].
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum snapshot transfer rate, in bytes per second.
const MIN_SNAPSHOT_RATE: u64 = 1 << 20;
/// Pause between attempts to reach a member that cannot be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

type Snapshot = openraft::type_config::alias::SnapshotOf<Types, StoredSnapshot>;

/// Creates openraft's per-member clients.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: Members,
    pub(crate) extra_timeout: watch::Receiver<Duration>,
    pub(crate) reversions: Reversions,
}

/// Calls one member.
pub(crate) struct Client {
    network: Network,
    node: u64,
    /// The address in the membership; the replicated state may know a newer one.
    address: String,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Client {
        Client {
            network: self.clone(),
            node: target,
            address: node.addr.clone(),
        }
    }
}

impl Client {
    fn target(&self) -> Target {
        Target {
            address: self
                .network
                .members
                .address(self.node)
                .unwrap_or_else(|| self.address.clone()),
            node: Some(self.node),
        }
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        call: Call,
        request: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<Types>> {
        let reply = self
            .network
            .peers
            .call(&self.target(), call, request, option.hard_ttl() * raft_clock::scale())
            .await;
        reply.map_err(rpc_error)
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = StoredSnapshot;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let body = append::encode(&request);
        let timeout = APPEND_TIMEOUT + *self.network.extra_timeout.borrow();
        let reversions = &self.network.reversions;
        let sent = reversions.send(self.node, request.vote.leader_id.term, Instant::now());
        let reply = self
            .network
            .peers
            .call_bytes(&self.target(), Call::Append, body, timeout)
            .await;
        let response = reply.map_err(rpc_error)?;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let admitted = match response {
            append::Response::Success => reversions.accept(sent, last.map(|id| id.index)).then_some(Ok(last)),
            append::Response::Conflict => (request.prev_log_id)
                .filter(|previous| reversions.conflict(sent, previous.index, Instant::now()))
                .map(|log_id| Err(AppendError::Conflict { log_id, hint: None })),
            append::Response::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        };
        admitted.ok_or_else(reverted)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Call::Vote, &election::VoteRequest::from(request), &option)
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Call::PreVote, &election::VoteRequest::from(request), &option)
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let timeout = SNAPSHOT_TIMEOUT + Duration::from_secs(snapshot.snapshot.bytes() / MIN_SNAPSHOT_RATE);
        let reversions = &self.network.reversions;
        let sent = reversions.send(self.node, vote.leader_id.term, Instant::now());
        let last = snapshot.meta.last_log_id.map(|id| id.index);
        let preamble = Preamble {
            vote,
            meta: snapshot.meta,
            chunks: snapshot.snapshot.chunks(),
        };
        let body = snapshot::body(&preamble, Arc::new(snapshot.snapshot))
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let target = self.target();
        let send = self.network.peers.call_body(&target, Call::Snapshot, body, timeout);
        let response: SnapshotResponse<Types> = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            reply = send => reply.map_err(rpc_error)?,
        };
        let is_admitted = response.vote != vote || reversions.accept(sent, last);
        Ok(is_admitted.then_some(response).ok_or_else(reverted)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(Call::TransferLeader, &request, &option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

/// Reports every failure as unreachable, so that openraft backs off: an immediate retry would not help.
fn rpc_error(error: CallError) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&AnyError::new(&error)))
}

fn reverted() -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error("the follower's log has gone back")))
}
