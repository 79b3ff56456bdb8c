//! Why a data plane does not start.

use std::io;
use std::path::PathBuf;

use guideway_accounting::AccessLogError;

/// Why a data plane did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// More source addresses than a session can count.
    #[error("source_addresses: {count} addresses, at most 255 are allowed; remove some")]
    TooManySources {
        /// The number of addresses.
        count: usize,
    },
    /// A timeout that would close every session at once.
    #[error("{field}: must be at least 1 ms")]
    ZeroTimeout {
        /// The configuration field.
        field: &'static str,
    },
    /// The access log cannot be opened.
    #[error("failed to open the access log {path}: {source}; check that the directory exists and is writable by this user", path = path.display())]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// io_uring is required but unavailable.
    #[error(
        "io_uring is unavailable: {source}; set data.driver to \"auto\" to fall back to epoll, or allow io_uring (kernel.io_uring_disabled, the container's seccomp profile)"
    )]
    NoIoUring {
        /// The OS error.
        source: io::Error,
    },
    /// A thread or one of its resources could not be created.
    #[error("failed to create {what}: {source}")]
    Resource {
        /// The resource.
        what: &'static str,
        /// The OS error.
        source: io::Error,
    },
}

impl StartError {
    pub(crate) fn from_access_log(error: AccessLogError) -> StartError {
        match error {
            AccessLogError::Open { path, source } => StartError::AccessLog { path, source },
            AccessLogError::Spawn(source) => StartError::Resource {
                what: "the access log thread",
                source,
            },
        }
    }
}
