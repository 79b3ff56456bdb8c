//! `guideway cluster`: commands that act on the whole cluster.

use clap::{Args, Subcommand};
use guideway_admin::membership;
use guideway_consensus::{FinalizeMode, Finalized, RotatedKeys, Rotation};
use guideway_resources::level;

use super::exit::Failure;
use super::output::print;
use super::{ConfigArg, load};

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Finish an upgrade: enable the new cluster level, after which no node can be rolled back
    ///
    /// Run it on the host of a running node, once every member is live on the new binary.
    Finalize(FinalizeArgs),
    /// Replace the cluster's CA and Secret encryption key, invalidating copies of the old ones
    ///
    /// Run it on the host of a running node. Traffic and writes are not interrupted. Every node updates its own
    /// admin.kubeconfig; other API clients need the new CA certificate. Use --prepare to distribute it first.
    RotateKeys(RotateKeysArgs),
}

#[derive(Debug, Args)]
pub(super) struct RotateKeysArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Only generate the new keys and have every node accept them in addition to the old ones
    #[arg(long, conflicts_with = "finish")]
    prepare: bool,
    /// Switch to the prepared keys and retire the old ones
    #[arg(long)]
    finish: bool,
}

#[derive(Debug, Args)]
pub(super) struct FinalizeArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Check that every member is ready, and list the listeners and routes whose behaviour would change
    #[arg(long)]
    dry_run: bool,
    /// Finalize even if that changes the behaviour of listeners or routes
    #[arg(long)]
    accept_changes: bool,
}

/// Runs the command.
pub(super) async fn execute(task: Task) -> Result<(), Failure> {
    match task {
        Task::Finalize(args) => finalize(args).await,
        Task::RotateKeys(args) => rotate_keys(args).await,
    }
}

async fn rotate_keys(args: RotateKeysArgs) -> Result<(), Failure> {
    let config = load(&args.config.config)?;
    let extent = match (args.prepare, args.finish) {
        (true, _) => Rotation::Prepare,
        (false, true) => Rotation::Finish,
        (false, false) => Rotation::Complete,
    };
    let RotatedKeys { keys, down } = membership::local_client(&config)?.rotate_keys(extent).await?;
    let identity = config.data_dir.join("identity");
    let (identity, authority) = (identity.display(), guideway_identity::Digest(keys.authority.0));
    let mut text = format!("new CA {authority}\nnew encryption key {}\n", keys.sealing);
    text += &if args.prepare {
        format!(
            "Every live node accepts the old and the new CA. Give API clients both, from {identity}/ca.crt or with a new copy of \
             admin.kubeconfig, then run `guideway cluster rotate-keys --finish`.\n"
        )
    } else {
        format!(
            "The old CA is retired and Secrets are re-encrypted. API clients need {identity}/ca.crt or a new copy of admin.kubeconfig, and browsers \
             {identity}/browser-ca.crt.\n\
             Keep a new copy of {identity}: later backups cannot be restored without it.\n"
        )
    };
    if !down.is_empty() {
        text += &format!(
            "Down, and trusting the old CA until they reach another member: {}\n",
            down.join(", ")
        );
    }
    print(&text)
}

async fn finalize(args: FinalizeArgs) -> Result<(), Failure> {
    let node = membership::local_client(&load(&args.config.config)?)?;
    let mode = match (args.dry_run, args.accept_changes) {
        (true, _) => FinalizeMode::DryRun,
        (false, false) => FinalizeMode::RefuseChanges,
        (false, true) => FinalizeMode::AcceptChanges,
    };
    let Finalized { from, to, changes } = node.finalize(mode).await?;
    if to < level::CURRENT {
        let problem = "this node still runs an older release; run `guideway upgrade` on every node, and then finalize";
        return Err(guideway_consensus::LocalClientError::Failed(problem.to_owned()).into());
    }
    if from == to {
        return print(&format!("the cluster is at level {to} already; nothing to finalize\n"));
    }
    let mut text = if args.dry_run {
        format!("every member is ready; finalizing would raise the cluster level from {from} to {to} (dry run)\n")
    } else {
        let version = level::release(to).version;
        format!("cluster level raised from {from} to {to}; every node needs Guideway {version} or newer from now on\n")
    };
    text += match (changes.is_empty(), args.dry_run) {
        (true, _) => "No listener or route changes its behaviour.\n",
        (false, true) => "These listeners and routes would change, so finalizing needs --accept-changes:\n",
        (false, false) => "These listeners and routes have changed:\n",
    };
    text.extend(changes.iter().map(|change| format!("{change}\n")));
    print(&text)
}
