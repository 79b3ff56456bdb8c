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
        /// How many there are.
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
        /// What the operating system said.
        source: io::Error,
    },
    /// io_uring was asked for by name.
    #[error(
        "io_uring is unavailable: {source}; set data.driver to \"auto\" to fall back to epoll, or allow io_uring (kernel.io_uring_disabled, the container's seccomp profile)"
    )]
    NoIoUring {
        /// What the operating system said.
        source: io::Error,
    },
    /// A relay thread, or what it needs, cannot be had.
    #[error("failed to create {what}: {source}")]
    Resource {
        /// What was to be created.
        what: &'static str,
        /// What the operating system said.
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
