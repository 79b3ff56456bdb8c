//! `guideway rollback`: a dry run, a confirmation, and then the same rollback for real.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use serde_json::{Value, json};

use super::{HistoryError, REQUEST_TIMEOUT, diff, items, summary, text};
use crate::cli::exit::Failure;
use crate::cli::output::print;
use crate::cli::{ServerArgs, access};
use crate::client::{self, Client};

const ROLLBACKS: &str = "/apis/guideway.dev/v1alpha1/rollbacks";

#[derive(Debug, Args)]
pub(in crate::cli) struct RollbackArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Restore the configuration as it was after this revision. Default: undo the last change
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
    /// Show the changes and their effect on traffic, without applying them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn execute(args: &RollbackArgs) -> Result<(), Failure> {
    let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
    let (preview, warnings) = send(&client, "?dryRun=All", json!({ "toRevision": args.to })).await?;
    let to = &preview["toRevision"];
    print(&diff::of_changes(&preview["changes"]))?;
    let skipped = items(&preview["skipped"]).iter().map(|note| text(note).to_owned());
    client::warn(&skipped.chain(warnings).collect::<Vec<String>>());
    if items(&preview["changes"]).is_empty() {
        return print(&format!(
            "Nothing to change for revision {to}; --to selects an earlier one.\n"
        ));
    }
    if args.dry_run {
        return print(&format!(
            "{}Would roll back to revision {to} (dry run).\n",
            lines(&preview)
        ));
    }
    if !args.yes {
        confirm(to)?;
    }
    // A change after the preview must not be undone unseen, unless the user asked for this revision whatever came after
    // it.
    let from = (!args.yes || args.to.is_none()).then(|| &preview["fromRevision"]);
    let (done, _) = send(&client, "", json!({ "toRevision": to, "fromRevision": from })).await?;
    print(&format!("{}Rolled back to revision {to}.\n", lines(&done)))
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

fn confirm(to: &Value) -> Result<(), HistoryError> {
    if !io::stdin().is_terminal() {
        return Err(HistoryError::NoTerminal);
    }
    write!(io::stderr().lock(), "Roll back to revision {to}? [y/N] ").map_err(HistoryError::Prompt)?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(HistoryError::Prompt)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(HistoryError::Cancelled),
    }
}
