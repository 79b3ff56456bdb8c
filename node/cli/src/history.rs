//! `guideway history`, `diff`, `rollback` and `confirm`.

mod confirm;
mod diff;
mod rollback;

use std::io;
use std::time::Duration;

use clap::{Args, Subcommand};
use guideway_client::list::Page;
use guideway_client::{self as client, Client, RequestError};
use guideway_system::text::columns;
use guideway_wire::Computed;
use guideway_wire::revision::{ChangedObject, RevisionBody};
use serde_json::Value;

use super::exit::Failure;
use super::output::print;
use super::{Output, ServerArgs, access};

/// Matches the API's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

const REVISIONS: &str = "/apis/guideway.dev/v1alpha1/revisions";

/// Objects that a row names; the others are counted.
const NAMED_OBJECTS: usize = 3;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// List configuration changes, newest first
    History(HistoryArgs),
    /// Show what a revision changed, or what applying manifests would change
    Diff(diff::DiffArgs),
    /// Undo the last configuration change, or restore an earlier revision, atomically
    Rollback(rollback::RollbackArgs),
    /// Keep a change that awaits confirmation
    Confirm(confirm::ConfirmArgs),
}

#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Number of revisions to list
    #[arg(long, value_name = "COUNT", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Why `history`, `diff` or `rollback` failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HistoryError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the history has no change that you may read")]
    Empty,
    #[error("revision {0} is not in the history, or you may not read it; `guideway history` lists the revisions")]
    NotFound(u64),
    #[error("revision {0} was too large to keep, so its objects cannot be shown")]
    Truncated(u64),
    #[error("standard input is not a terminal; pass --yes to roll back without confirmation. Nothing was changed")]
    NoTerminal,
    #[error("cannot ask for confirmation: {0}; nothing was changed")]
    Prompt(io::Error),
    #[error("cancelled; nothing was changed")]
    Cancelled,
}

pub(super) async fn execute(task: Task) -> Result<(), Failure> {
    match task {
        Task::History(args) => list(&args).await,
        Task::Diff(args) => diff::execute(&args).await,
        Task::Confirm(args) => confirm::execute(&args).await,
        Task::Rollback(args) => rollback::execute(&args).await,
    }
}

async fn list(args: &HistoryArgs) -> Result<(), Failure> {
    let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
    let list = newest(&client, args.limit).await?;
    if let Some(document) = args.output.document(&list) {
        return print(&document);
    }
    let page: Page<Computed<RevisionBody>> =
        serde_json::from_value(list).map_err(|error| HistoryError::Request(error.into()))?;
    let mut rows = vec![["REVISION", "TIME", "AUTHOR", "CHANGES"].map(str::to_owned)];
    rows.extend(page.items.iter().map(row));
    print(&columns::aligned(&rows, ""))?;
    if !page.metadata.next.is_empty() {
        client::warn(&["older revisions are not shown; raise --limit".to_owned()]);
    }
    Ok(())
}

async fn newest(client: &Client, limit: u32) -> Result<Value, HistoryError> {
    Ok(client.get(&format!("{REVISIONS}?limit={limit}")).await?)
}

fn row(revision: &Computed<RevisionBody>) -> [String; 4] {
    let RevisionBody { spec, status } = &revision.body;
    let mut author = spec.author.clone();
    if let Some(impersonator) = &spec.impersonated_by {
        author += &format!(" (by {impersonator})");
    }
    let named: Vec<String> = spec.changes.iter().take(NAMED_OBJECTS).map(summary).collect();
    let mut what = named.join(", ");
    if spec.changes.len() > named.len() {
        what += &format!(" and {} more", spec.changes.len() - named.len());
    }
    if let Some(to) = spec.rollback_to {
        what = format!("rollback to {to}: {what}");
    }
    if spec.truncated {
        what += " (too large to undo)";
    }
    if let Some(deadline) = status.confirm_by {
        what += &format!(" (awaits confirmation until {deadline})");
    }
    let time = revision.metadata.creation_timestamp.clone().unwrap_or_default();
    [spec.number.to_string(), time, author, what]
}

/// Such as `Backend shop/db updated`.
fn summary(change: &ChangedObject) -> String {
    format!(
        "{} {}",
        name_of_change(change),
        guideway_wire::name_of(change.action).to_lowercase()
    )
}

fn name_of_change(change: &ChangedObject) -> String {
    object_name(
        &change.kind,
        change.namespace.as_deref().unwrap_or_default(),
        &change.name,
    )
}

fn object_name(kind: &str, namespace: &str, name: &str) -> String {
    match namespace {
        "" => format!("{kind} {name}"),
        _ => format!("{kind} {namespace}/{name}"),
    }
}
