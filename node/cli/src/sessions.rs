//! `guideway sessions`: the live sessions of the whole cluster, read and closed through the public API of any node.

mod clients;
pub(super) mod filter;
mod kill;
mod list;
mod live;
pub(super) mod size;
mod top;

use std::io;
use std::time::Duration;

use clap::Subcommand;
use guideway_client::{Access, Client, RequestError, warn};
use guideway_system::text::stdout::write;

/// Longer than the API waits for the slowest node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Subcommands of `guideway sessions`.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// List sessions
    List(list::Arguments),
    /// Show the busiest sessions or clients, refreshing until Ctrl-C
    Top(top::Arguments),
    /// Close sessions
    Kill(kill::Arguments),
}

/// Why nothing was listed or closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionsError {
    /// The API request failed.
    #[error("{source}\nSpecify a running node with --server URL or --config FILE.")]
    Request {
        #[from]
        source: RequestError,
    },
    /// The named sessions do not exist.
    #[error("no such session: {}; `guideway sessions list` shows the active ones", names.join(", "))]
    NotFound { names: Vec<String> },
    /// The selection is missing or ambiguous, and guessing could close the wrong sessions.
    #[error("specify which sessions to close: either by name, or with filters or --all")]
    AmbiguousSelection,
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Runs the subcommand.
pub(crate) async fn execute(access: Access, task: Task) -> Result<(), SessionsError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    match task {
        Task::List(arguments) => list::run(&client, &arguments).await,
        Task::Top(arguments) => top::run(&client, &arguments).await,
        Task::Kill(arguments) => kill::run(&client, &arguments).await,
    }
}
