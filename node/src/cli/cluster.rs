//! `guideway cluster`: commands that act on the whole cluster.

use clap::{Args, Subcommand};
use guideway_consensus::Finalized;
use guideway_model::State;

use super::answer::print;
use super::exit::Failure;
use super::{ConfigArg, load};
use crate::membership;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Finish an upgrade: enable the new cluster level, after which no node can go back to the previous binary
    ///
    /// Run it on the machine of a running node, once every member is live on the new binary.
    Finalize(FinalizeArgs),
}

#[derive(Debug, Args)]
pub(super) struct FinalizeArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Check that every member is ready, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
pub(super) async fn execute(Task::Finalize(args): Task) -> Result<(), Failure> {
    let node = membership::beside(&load(&args.config.config)?)?;
    let Finalized { from, to } = node.finalize(args.dry_run).await?;
    let version = State::first_version_of(to).unwrap_or_default();
    print(&if from == to {
        format!("the cluster is at level {to} already; nothing to finalize\n")
    } else if args.dry_run {
        format!("every member is ready; finalizing would raise the cluster level from {from} to {to} (dry run)\n")
    } else {
        format!("cluster level raised from {from} to {to}; every node needs Guideway {version} or newer from now on\n")
    })
}
