//! `guideway rollback`: a dry run, a confirmation, and then the same rollback for real.

use clap::Args;
use guideway_client::{self as client, Client};
use serde_json::{Value, json};

use super::{HistoryError, REQUEST_TIMEOUT, diff, items, summary, text};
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
    let mut spec = match args.only {
        Some(only) => json!({ "revision": only }),
        None => json!({ "toRevision": args.to }),
    };
    let (preview, warnings) = send(&client, "?dryRun=All", spec.clone()).await?;
    let to = &preview["toRevision"];
    let goal = match args.only {
        Some(only) => format!("revision {only}"),
        None => {
            spec["toRevision"] = to.clone();
            format!("to revision {to}")
        }
    };
    print(&diff::of_changes(&preview["changes"]))?;
    let skipped = items(&preview["skipped"]).iter().map(|note| text(note).to_owned());
    client::warn(&skipped.chain(warnings).collect::<Vec<String>>());
    if items(&preview["changes"]).is_empty() {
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
        spec["fromRevision"] = preview["fromRevision"].clone();
    }
    let (done, _) = send(&client, "", spec).await?;
    print(&format!("{}Rolled back {goal}.\n", lines(&done)))
}

/// Creates a Rollback; returns its status and the warnings.
async fn send(client: &Client, query: &str, spec: Value) -> Result<(Value, Vec<String>), HistoryError> {
    let rollback = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "Rollback",
        "metadata": { "name": "rollback" },
        "spec": spec,
    });
    let (answer, warnings) = client.post_warned(&format!("{ROLLBACKS}{query}"), &rollback).await?;
    Ok((answer["status"].clone(), warnings))
}

fn lines(status: &Value) -> String {
    let changes = items(&status["changes"]).iter();
    changes.map(|change| summary(change) + "\n").collect()
}

fn confirm(goal: &str) -> Result<(), HistoryError> {
    match prompt::confirm(&format!("Roll back {goal}?")).map_err(HistoryError::Prompt)? {
        Answer::Yes => Ok(()),
        Answer::No => Err(HistoryError::Cancelled),
        Answer::NoTerminal => Err(HistoryError::NoTerminal),
    }
}
