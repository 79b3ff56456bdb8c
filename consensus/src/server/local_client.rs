//! The client that local commands use to call their node.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use guideway_identity::{Digest, certificates};
use guideway_model::command::{Command, Proposal};
use guideway_model::meta::UnixMillis;
use guideway_model::{NodeId, wire};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::recover::Loss;
use crate::identity::credentials::directory::{IdentityDirectory, NODE_CERTIFICATE};
use crate::identity::credentials::{CredentialsError, certified};
use crate::identity::file::Identity;
use crate::membership::finalize::Finalized;
use crate::membership::key_rotation::{self, RotatedKeys, Rotation};
use crate::raft::propose::{Committed, Handed, ProposeError};
use crate::transport::{Call, CallError, Dialer, Peers, Target};

/// How long the node may take to answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node that runs, as a command on its machine reaches it.
pub struct Beside {
    peers: Peers,
    target: Target,
    authority: Digest,
    node: NodeId,
}

/// Why a node did not do what a command beside it asked.
#[derive(Debug, thiserror::Error)]
pub enum BesideError {
    /// The folder holds no node.
    #[error("{0} holds no node: run this command on a member's machine, with that member's configuration")]
    NoNode(String),
    /// The folder cannot be read.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The node does not answer.
    #[error("the node at {address} is unreachable: {problem}; is it running?")]
    Silent {
        /// Its peer address.
        address: String,
        /// What happened.
        problem: String,
    },
    /// The cluster did not agree.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The node could not do it.
    #[error("the request failed on the node: {0}")]
    Failed(String),
}

impl Beside {
    /// The node in `data_dir`, whose transport listens at `peer_listen`. Nothing is called yet.
    ///
    /// # Errors
    /// The folder holds no node, or cannot be read.
    pub fn new(data_dir: &Path, peer_listen: SocketAddr) -> Result<Beside, BesideError> {
        let none = || BesideError::NoNode(data_dir.display().to_string());
        let identity = Identity::read(data_dir).ok().flatten().ok_or_else(none)?;
        let folder = IdentityDirectory::of(data_dir);
        let authority = folder.authority()?.fingerprint();
        let chain = certificates(&folder.read(NODE_CERTIFICATE)?);
        let chain = chain.map_err(|error| BesideError::Failed(error.to_string()))?;
        let shown = certified(chain, &folder.key()?)?;
        Ok(Beside {
            peers: Peers::new(identity.cluster, Some(Dialer::pinned(authority, shown))),
            target: Target {
                address: peer_listen.to_string(),
                node: Some(identity.node.0),
            },
            authority,
            node: identity.node,
        })
    }

    /// Fingerprint of the cluster's authority.
    pub fn authority(&self) -> Digest {
        self.authority
    }

    /// The node's number.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Has a command committed through the node.
    ///
    /// # Errors
    /// The node does not answer, or the cluster did not agree.
    pub async fn propose(&self, command: Command) -> Result<Committed, BesideError> {
        let bytes = wire::encode_proposal(&Proposal {
            time: UnixMillis::default(),
            command,
        });
        let handed = self
            .peers
            .call_bytes::<Handed>(&self.target, Call::Submit, bytes.into(), PATIENCE)
            .await;
        let handed = handed.map_err(|error| match error {
            CallError::Refused {
                status: 409, problem, ..
            } => BesideError::Failed(problem),
            other => self.silent(&other),
        });
        match handed? {
            Handed::Committed(committed) => Ok(committed),
            Handed::NotLeader => Err(BesideError::Propose(ProposeError::NoLeader { waited: PATIENCE })),
            Handed::Failed(error) => Err(error.into()),
        }
    }

    /// Has the node take another key; returns its fingerprint.
    ///
    /// # Errors
    /// The node does not answer, or could not do it.
    pub async fn rotate(&self) -> Result<Digest, BesideError> {
        self.ask(Call::Rotate, &()).await
    }

    /// Has a member removed for good.
    ///
    /// # Errors
    /// The node does not answer, there is no such member, or it is the last voter.
    pub async fn remove(&self, node: NodeId) -> Result<(), BesideError> {
        self.ask(Call::Remove, &node).await
    }

    /// Raises the cluster level to that of the node's binary. A dry run only checks.
    ///
    /// # Errors
    /// The node does not answer, some member is down or runs an older binary, or there is no quorum.
    pub async fn finalize(&self, dry_run: bool) -> Result<Finalized, BesideError> {
        match self
            .peers
            .call::<_, crate::raft::messages::Beside<_>>(&self.target, Call::Finalize, &dry_run, PATIENCE)
            .await
        {
            Ok(answer) => answer.map_err(BesideError::Failed),
            Err(CallError::Refused { status: 404, .. }) => Err(BesideError::Failed(
                "it still runs the previous binary; restart every node on the new one first".to_owned(),
            )),
            Err(error) => Err(self.silent(&error)),
        }
    }

    /// Rotates the cluster's CA and Secret encryption key, and waits until every live member has followed.
    ///
    /// # Errors
    /// The node does not answer, the cluster is not at the level for it, or the rotation has not ended in time and goes on.
    pub async fn rotate_keys(&self, extent: Rotation) -> Result<RotatedKeys, BesideError> {
        let timeout = 2 * key_rotation::TIMEOUT + PATIENCE;
        match self
            .peers
            .call::<_, crate::raft::messages::Beside<_>>(&self.target, Call::RotateKeys, &extent, timeout)
            .await
        {
            Ok(answer) => answer.map_err(BesideError::Failed),
            Err(CallError::Refused { status: 404, .. }) => Err(BesideError::Failed(
                "it still runs the previous binary; upgrade every node and run `guideway cluster finalize` first"
                    .to_owned(),
            )),
            Err(error) => Err(self.silent(&error)),
        }
    }

    /// What is lost, if all others are.
    ///
    /// # Errors
    /// The node does not answer, or most of the others do.
    pub async fn loss(&self) -> Result<Loss, BesideError> {
        self.ask(Call::Loss, &()).await
    }

    /// Has the node become the only member of its cluster.
    ///
    /// # Errors
    /// The node does not answer, most of the others do, or its store cannot be written.
    pub async fn recover(&self) -> Result<Loss, BesideError> {
        self.ask(Call::Recover, &()).await
    }

    async fn ask<T: DeserializeOwned>(&self, call: Call, question: &impl Serialize) -> Result<T, BesideError> {
        let answer = self.peers.call(&self.target, call, question, PATIENCE).await;
        let answer: crate::raft::messages::Beside<T> = answer.map_err(|error| self.silent(&error))?;
        answer.map_err(BesideError::Failed)
    }

    fn silent(&self, error: &dyn std::fmt::Display) -> BesideError {
        BesideError::Silent {
            address: self.target.address.clone(),
            problem: error.to_string(),
        }
    }
}
