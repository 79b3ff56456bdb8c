//! Why a node does not start.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::identity::credentials::CredentialsError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The folder holds no node.
    #[error("{path:?} holds no node: make a cluster with `init`, or a place in one with `join`")]
    NotInitialised {
        /// The folder.
        path: PathBuf,
    },
    /// The node has nothing to prove itself with.
    #[error(
        "the folder `identity` beside the store cannot be used: {0}; restore it, or remove this node from the cluster, empty the data folder and join again"
    )]
    Credentials(#[from] CredentialsError),
    /// This node has another key for Secrets than the cluster.
    #[error(
        "{path:?} is not the key of this cluster: Secrets are sealed with key {wanted}, and the file holds {found}. Copy the file from the data folder of another member, readable for its owner alone"
    )]
    SealingKey {
        /// The file.
        path: PathBuf,
        /// Id of the cluster's key.
        wanted: String,
        /// Id of the key in the file.
        found: String,
    },
    /// The transport's address cannot be bound.
    #[error("peer_listen {address} cannot be bound: {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// A file beside the store cannot be read or written.
    #[error("{path:?}: {source}")]
    Io {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The store has lost something that it had acknowledged, or cannot be read.
    #[error(
        "the store {path:?} is damaged at log index {index}: {problem}; restore the folder, or remove this node from the cluster, empty the folder and join again"
    )]
    Corrupted {
        /// File or folder.
        path: PathBuf,
        /// First index that is missing or wrong.
        index: u64,
        /// What is wrong.
        problem: String,
    },
    /// Raft refused to start.
    #[error("Raft did not start: {problem}")]
    Raft {
        /// Why.
        problem: String,
    },
    /// A time or size in [`crate::Tuning`] makes no sense.
    #[error("tuning: {problem}")]
    Tuning {
        /// Which and why.
        problem: String,
    },
}
