//! `guideway rollback`: a dry run, a confirmation, and then the same rollback for real.

use clap::Args;
use guideway_client::{self as client, Client};
use guideway_wire::revision::{RollbackSpec, RollbackStatus};

use super::{HistoryError, REQUEST_TIMEOUT, diff, summary};
use crate::exit::Failure;
use crate::output::print;
use crate::prompt::{self, Answer};
use crate::{ServerArgs, access};

const ROLLBACKS: &str = "/apis/guideway.dev/v1alpha1/rollbacks";

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Restore the configuration as it was after this revision. Default: undo the last change
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Undo only this revision, and keep the later ones
    #[arg(long, value_name = "REVISION", conflicts_with = "to")]
    only: Option<u64>,
    /// Show the changes and their effect on traffic, without applying them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn execute(args: &RollbackArgs) -> Result<(), Failure> {
    let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
    let mut spec = RollbackSpec {
        revision: args.only.into(),
        to_revision: args.to.into(),
        ..RollbackSpec::default()
    };
    let (preview, warnings) = send(&client, "?dryRun=All", spec.clone()).await?;
    let to = preview.to_revision;
    let goal = match args.only {
        Some(only) => format!("revision {only}"),
        None => {
            spec.to_revision = to.into();
            format!("to revision {to}")
        }
    };
    print(&diff::of_changes(&preview.changes))?;
    let skipped = preview.skipped.iter().cloned();
    client::warn(&skipped.chain(warnings).collect::<Vec<String>>());
    if preview.changes.is_empty() {
        return print(&format!(
            "Nothing to change for {}; --to selects an earlier one.\n",
            goal.trim_start_matches("to ")
        ));
    }
    if args.dry_run {
        return print(&format!("{}Would roll back {goal} (dry run).\n", lines(&preview)));
    }
    if !args.yes {
        confirm(&goal)?;
    }
    // A change after the preview must not be undone unseen, unless the user asked for this revision whatever came after
    // it.
    if !args.yes || args.to.or(args.only).is_none() {
        spec.from_revision = preview.from_revision.into();
    }
    let (done, _) = send(&client, "", spec).await?;
    print(&format!("{}Rolled back {goal}.\n", lines(&done)))
}

/// Creates a Rollback; returns its status and the warnings.
async fn send(client: &Client, query: &str, spec: RollbackSpec) -> Result<(RollbackStatus, Vec<String>), HistoryError> {
    Ok(client.submit(&format!("{ROLLBACKS}{query}"), "rollback", spec).await?)
}

fn lines(status: &RollbackStatus) -> String {
    let changes = status.changes.iter();
    changes.map(|change| summary(change) + "\n").collect()
}

fn confirm(goal: &str) -> Result<(), HistoryError> {
    match prompt::confirm(&format!("Roll back {goal}?")).map_err(HistoryError::Prompt)? {
        Answer::Yes => Ok(()),
        Answer::No => Err(HistoryError::Cancelled),
        Answer::NoTerminal => Err(HistoryError::NoTerminal),
    }
}
