//! What the commands need from the crate that wires a node together.

use std::path::PathBuf;

use futures_util::future::LocalBoxFuture;

/// The parts of the `guideway` binary that depend on all of a node's components.
pub trait Binary {
    /// Runs a node until a signal, or until it has handed over to another process.
    fn run(&self, options: RunOptions) -> LocalBoxFuture<'_, Result<(), RunFailure>>;
    /// Discards all later log lines.
    fn end_logging(&self);
    /// Removes what nodes have installed in the kernel.
    ///
    /// # Errors
    /// The caller is not root.
    fn restore_host(&self) -> std::io::Result<()>;
    /// Whether the dashboard is embedded.
    fn has_dashboard(&self) -> bool;
    /// The metrics reference, as Markdown.
    fn metrics_reference(&self) -> String;
    /// Every OpenAPI document, as JSON.
    fn openapi_reference(&self) -> String;
}

/// The arguments of `guideway run`.
#[derive(Debug)]
pub struct RunOptions {
    /// The configuration file.
    pub config: PathBuf,
    /// The process with which the node exits.
    pub stop_with: Option<i32>,
    /// Whether it takes over from the node at the other end of standard input.
    pub is_successor: bool,
}

/// Why a node failed to start or to shut down cleanly.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct RunFailure {
    /// Selects the exit code.
    pub kind: RunFailureKind,
    /// The cause.
    pub error: Box<dyn std::error::Error>,
}

/// The causes of a [`RunFailure`] that have exit codes of their own.
#[derive(Clone, Copy, Debug)]
pub enum RunFailureKind {
    /// The configuration is invalid.
    Configuration,
    /// The data directory is uninitialized, in use or corrupt.
    DataDirectory,
    /// An address cannot be bound.
    Address,
    /// Anything else.
    Other,
}
