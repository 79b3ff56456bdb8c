//! The client that local commands use to call their node.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use guideway_identity::{Digest, certificates};
use guideway_plan::NodeId;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Proposal, wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::recover::Loss;
use crate::identity::credentials::directory::{IdentityDirectory, NODE_CERTIFICATE};
use crate::identity::credentials::{CredentialsError, certified};
use crate::identity::file::Identity;
use crate::membership::finalize::{FinalizeMode, Finalized};
use crate::membership::key_rotation::{self, RotatedKeys, Rotation};
use crate::raft::propose::{Committed, ProposeError, ProposeResponse};
use crate::transport::{Call, Dialer, Peers, Target};

/// Request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// An admin client for the node that runs on this machine.
pub struct LocalClient {
    peers: Peers,
    target: Target,
    authority: Digest,
    node: NodeId,
}

/// Why a request to the local node failed.
#[derive(Debug, thiserror::Error)]
pub enum LocalClientError {
    /// The directory holds no node.
    #[error("{0} holds no node: run this command on a member's machine, with that member's configuration")]
    NoNode(String),
    /// The directory cannot be read.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The node is unreachable.
    #[error("the node at {address} is unreachable: {problem}; is it running?")]
    Silent {
        /// Its peer address.
        address: String,
        /// The cause of the failure.
        problem: String,
    },
    /// The proposal failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The operation failed on the node.
    #[error("the request failed on the node: {0}")]
    Failed(String),
}

impl LocalClient {
    /// A client for the node in `data_dir` that listens at `peer_listen`. Connects lazily.
    ///
    /// # Errors
    /// The directory holds no node, or cannot be read.
    pub fn new(data_dir: &Path, peer_listen: SocketAddr) -> Result<LocalClient, LocalClientError> {
        let none = || LocalClientError::NoNode(data_dir.display().to_string());
        let identity = Identity::read(data_dir).ok().flatten().ok_or_else(none)?;
        let dir = IdentityDirectory::of(data_dir);
        let authority = dir.authority()?.fingerprint();
        let chain = certificates(&dir.read(NODE_CERTIFICATE)?);
        let chain = chain.map_err(|error| LocalClientError::Failed(error.to_string()))?;
        let presented = certified(chain, &dir.key()?)?;
        Ok(LocalClient {
            peers: Peers::new(identity.cluster, Some(Dialer::pinned(authority, presented))),
            target: Target {
                address: peer_listen.to_string(),
                node: Some(identity.node.0),
            },
            authority,
            node: identity.node,
        })
    }

    /// Fingerprint of the cluster CA.
    pub fn authority(&self) -> Digest {
        self.authority
    }

    /// The node's ID.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Commits a command through the node.
    ///
    /// # Errors
    /// The node is unreachable, or the proposal failed.
    pub async fn propose(&self, command: Command) -> Result<Committed, LocalClientError> {
        let bytes = wire::encode_proposal(&Proposal {
            time: UnixMillis::default(),
            command,
        });
        let response = self
            .peers
            .call_bytes::<ProposeResponse>(&self.target, Call::Submit, bytes.into(), REQUEST_TIMEOUT)
            .await;
        match response.map_err(|error| self.unreachable(&error))? {
            ProposeResponse::Committed(committed) => Ok(committed),
            ProposeResponse::NotLeader => Err(LocalClientError::Propose(ProposeError::NoLeader {
                waited: REQUEST_TIMEOUT,
            })),
            ProposeResponse::Failed(error) => Err(error.into()),
        }
    }

    /// Rotates the node's key, and returns the new fingerprint.
    ///
    /// # Errors
    /// The node is unreachable, or the rotation failed.
    pub async fn rotate(&self) -> Result<Digest, LocalClientError> {
        self.call(Call::Rotate, &()).await
    }

    /// Permanently removes a member.
    ///
    /// # Errors
    /// The node is unreachable, there is no such member, or it is the last voter.
    pub async fn remove(&self, node: NodeId) -> Result<(), LocalClientError> {
        self.call(Call::Remove, &node).await
    }

    /// Raises the cluster level to that of the node's binary.
    ///
    /// # Errors
    /// The node is unreachable, some member is down or runs an older binary, there is no quorum, or changes of behaviour
    /// are not accepted.
    pub async fn finalize(&self, mode: FinalizeMode) -> Result<Finalized, LocalClientError> {
        self.call(Call::Finalize, &mode).await
    }

    /// Rotates the cluster's CA and Secret encryption key, and waits until every live member has followed.
    ///
    /// # Errors
    /// The node is unreachable, or the rotation has not ended in time and goes on.
    pub async fn rotate_keys(&self, extent: Rotation) -> Result<RotatedKeys, LocalClientError> {
        let timeout = 2 * key_rotation::TIMEOUT + REQUEST_TIMEOUT;
        match self
            .peers
            .call::<_, crate::raft::messages::AdminResult<_>>(&self.target, Call::RotateKeys, &extent, timeout)
            .await
        {
            Ok(reply) => reply.map_err(LocalClientError::Failed),
            Err(error) => Err(self.unreachable(&error)),
        }
    }

    /// Previews a forced recovery.
    ///
    /// # Errors
    /// The node is unreachable, or the cluster still has quorum.
    pub async fn loss(&self) -> Result<Loss, LocalClientError> {
        self.call(Call::Loss, &()).await
    }

    /// Makes the node the only member of its cluster.
    ///
    /// # Errors
    /// The node is unreachable, the cluster still has quorum, or the store cannot be written.
    pub async fn recover(&self) -> Result<Loss, LocalClientError> {
        self.call(Call::Recover, &()).await
    }

    async fn call<T: DeserializeOwned>(&self, call: Call, request: &impl Serialize) -> Result<T, LocalClientError> {
        let reply = self.peers.call(&self.target, call, request, REQUEST_TIMEOUT).await;
        let reply: crate::raft::messages::AdminResult<T> = reply.map_err(|error| self.unreachable(&error))?;
        reply.map_err(LocalClientError::Failed)
    }

    fn unreachable(&self, error: &dyn std::fmt::Display) -> LocalClientError {
        LocalClientError::Silent {
            address: self.target.address.clone(),
            problem: error.to_string(),
        }
    }
}
