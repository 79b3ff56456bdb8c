//! Startup errors.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::identity::credentials::CredentialsError;

/// The advice for data that is proven to be damaged.
const REJOIN: &str = "if the other nodes have a quorum, remove this node with `guideway remove`, move its data directory aside and join \
                      again; otherwise restore a backup into another directory";

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory holds no node.
    #[error("{path:?} holds no node: create a cluster with `guideway init`, or join one with `guideway join`")]
    NotInitialised {
        /// The directory.
        path: PathBuf,
    },
    /// The node's key or certificate cannot be loaded or issued.
    #[error("failed to load the `identity` directory: {0}{remedy}", remedy = credentials_remedy(_0))]
    Credentials(#[from] CredentialsError),
    /// This node's Secret encryption key differs from the cluster's.
    #[error(
        "{path:?} is not this cluster's encryption key: Secrets are encrypted with key {wanted}, but the file contains {found}. Copy the file from another member's data directory, with mode 0600"
    )]
    SealingKey {
        /// The file.
        path: PathBuf,
        /// ID of the cluster's key.
        wanted: String,
        /// ID of the key in the file.
        found: String,
    },
    /// The transport's address cannot be bound.
    #[error("failed to bind peer.listen {address}: {source}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A file in the data directory cannot be read or written.
    #[error("{path:?}: {source}{}", io_remedy(source))]
    Io {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The store has lost acknowledged data, or cannot be read.
    #[error("the store {path:?} is corrupt at log index {index}: {problem}; {REJOIN}")]
    Corrupted {
        /// File or directory.
        path: PathBuf,
        /// First index that is missing or wrong.
        index: u64,
        /// Details of the corruption.
        problem: String,
    },
    /// Raft refused to start.
    #[error("failed to start Raft: {problem}")]
    Raft {
        /// The underlying error.
        problem: String,
    },
    /// A value in [`crate::Tuning`] is invalid.
    #[error("invalid Raft settings: {problem}")]
    Tuning {
        /// The field and the rule that it violates.
        problem: String,
    },
}

impl StartError {
    /// Wraps an I/O error on `path`.
    pub(crate) fn io(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> StartError {
        let path = path.into();
        move |source| StartError::Io { path, source }
    }
}

/// Whether a write failed because its disk is full or read-only.
pub(crate) fn is_unwritable(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem
    )
}

fn io_remedy(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "; free space on that file system, but keep the files of the data directory"
        }
        ErrorKind::ReadOnlyFilesystem => "; repair that file system, and mount it read-write",
        ErrorKind::PermissionDenied => "; give the node's user the data directory",
        _ => "",
    }
}

fn credentials_remedy(error: &CredentialsError) -> String {
    let is_damaged = match error {
        CredentialsError::Io { source, .. }
            if !matches!(
                source.kind(),
                ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof
            ) =>
        {
            return io_remedy(source).to_owned();
        }
        CredentialsError::Io { .. } | CredentialsError::Damaged { .. } => true,
        CredentialsError::NoSealingKey { .. } | CredentialsError::SealingKey { .. } | CredentialsError::Sign(_) => {
            false
        }
    };
    if is_damaged {
        format!("; restore the file, or {REJOIN}")
    } else {
        String::new()
    }
}
