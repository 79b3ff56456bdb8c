//! Why a node does not start.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::identity::credentials::CredentialsError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The folder holds no node.
    #[error("{path:?} holds no node: create a cluster with `guideway init`, or join one with `guideway join`")]
    NotInitialised {
        /// The folder.
        path: PathBuf,
    },
    /// The node has nothing to prove itself with.
    #[error(
        "failed to load the `identity` directory: {0}; restore it, or remove this node from the cluster, empty the data directory and join again"
    )]
    Credentials(#[from] CredentialsError),
    /// This node has another key for Secrets than the cluster.
    #[error(
        "{path:?} is not this cluster's encryption key: Secrets are encrypted with key {wanted}, but the file contains {found}. Copy the file from another member's data directory, with mode 0600"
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
    #[error("failed to bind peer.listen {address}: {source}")]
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
        "the store {path:?} is corrupt at log index {index}: {problem}; restore the data directory, or remove this node from the cluster, empty the directory and join again"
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
    #[error("failed to start Raft: {problem}")]
    Raft {
        /// Why.
        problem: String,
    },
    /// A time or size in [`crate::Tuning`] makes no sense.
    #[error("invalid Raft settings: {problem}")]
    Tuning {
        /// Which and why.
        problem: String,
    },
}

impl StartError {
    /// An error of a file.
    pub(crate) fn io(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> StartError {
        let path = path.into();
        move |source| StartError::Io { path, source }
    }
}
