//! `guideway sessions`: the live sessions of the whole cluster, read and closed through the public API of any node.

mod filter;
mod kill;
mod list;
mod live;
pub(super) mod size;
mod top;

use std::io;
use std::time::Duration;

use clap::Subcommand;

use crate::client::{Access, Client, RequestError, warn};
use crate::text::stdout::write;

/// Longer than the API waits for the slowest node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// What is done with sessions.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// List sessions
    List(list::Arguments),
    /// Show the busiest sessions, refreshing until Ctrl-C
    Top(top::Arguments),
    /// Close sessions
    Kill(kill::Arguments),
}

/// Why nothing was listed or closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionsError {
    /// The API.
    #[error("{source}\nSpecify a running node with --server URL or --config FILE.")]
    Request {
        /// What happened.
        #[from]
        source: RequestError,
    },
    /// Sessions that were to be closed are not there.
    #[error("no such session: {}; `guideway sessions list` shows the active ones", names.join(", "))]
    NotFound {
        /// Their names.
        names: Vec<String>,
    },
    /// A mistake here closes what nobody meant.
    #[error("specify which sessions to close: either by name, or with filters or --all")]
    Unclear,
    /// Standard output.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Does what was asked, with the API that `access` leads to.
pub(crate) async fn execute(access: Access, task: Task) -> Result<(), SessionsError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    match task {
        Task::List(arguments) => list::run(&client, &arguments).await,
        Task::Top(arguments) => top::run(&client, &arguments).await,
        Task::Kill(arguments) => kill::run(&client, &arguments).await,
    }
}
