//! Maintenance commands: backup, recovery, certificates and kubeconfigs.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use guideway_consensus::{BesideError, Loss, shown_identity};

use super::exit::Failure;
use super::output::{self, print};
use super::{ConfigArg, DEFAULT_CONFIG, ServerArgs, access, handed_over, load};
use crate::cli::recover::{Left, RecoverCommandError};
use crate::cli::{backup, recover};
use crate::config::Config;
use crate::lifecycle::membership;
use crate::lifecycle::membership::KubeconfigError;
use crate::shared::admin_kubeconfig::ADMIN_KUBECONFIG;

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Write the replicated state to a file, Secrets sealed; takes the role cluster-admin
    Backup(BackupArgs),
    /// Make a new cluster of a backup, of which this is the first node
    Restore(RestoreArgs),
    /// Make a cluster of this node alone when most members are lost for good
    Recover(RecoverArgs),
    /// The certificate of the node on this machine
    Certs {
        /// What to do with it
        #[command(subcommand)]
        task: CertsTask,
    },
    /// Make admin.kubeconfig anew, with a context for each node of the cluster; on the machine of one that runs
    Kubeconfig(KubeconfigArgs),
}

#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// File to write, readable for its owner alone
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Read the data folder of the node with this configuration, which does not run, instead of asking a node
    #[arg(long)]
    stopped: bool,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    config: ConfigArg,
    #[command(flatten)]
    restore: backup::RestoreSource,
}

#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Do it; without this it is only said what is lost
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct KubeconfigArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Print it instead; it is a secret
    #[arg(long)]
    print: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum CertsTask {
    /// Give the node another key and certificate, without ending a connection
    Rotate(ConfigArg),
    /// Show what is in the node's folder `identity`, and when it ends; no secret is shown
    Show(ConfigArg),
}

/// Does what was asked.
pub(super) async fn execute(task: Task) -> Result<(), Failure> {
    match task {
        Task::Backup(args) => {
            let header = if args.stopped {
                let config = load(args.server.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG)))?;
                handed_over(&config, backup::of_stopped(&config, &args.to).await)?
            } else {
                backup::of_running(access(&args.server)?, &args.to).await?
            };
            print(&output::backed_up(&args.to, &header))
        }
        Task::Restore(args) => {
            let config = load(&args.config.config)?;
            let (node, header) = handed_over(&config, backup::restore(&config, &args.restore).await)?;
            print(&output::restored(&config, &args.config.config, node, &header))
        }
        Task::Recover(args) => {
            let config = load(&args.config.config)?;
            let loss = handed_over(&config, recover_if_sure(&config, args.yes).await)?;
            print(&recover::recovered(&loss, &args.config.config))
        }
        Task::Certs {
            task: CertsTask::Rotate(args),
        } => {
            let beside = membership::beside(&load(&args.config)?)?;
            let key = beside.rotate().await?;
            print(&output::rotated(beside.node(), key))
        }
        Task::Certs {
            task: CertsTask::Show(args),
        } => {
            let config = load(&args.config)?;
            let none = || BesideError::NoNode(config.data_dir.display().to_string());
            let shown = shown_identity(&config.data_dir)
                .map_err(BesideError::from)?
                .ok_or_else(none)?;
            print(&output::shown(&shown))
        }
        Task::Kubeconfig(args) => {
            let config = load(&args.config.config)?;
            let text = membership::kubeconfig_of_all(&config).await?;
            if args.print {
                return print(&text);
            }
            let path = config.data_dir.join(ADMIN_KUBECONFIG);
            let written = crate::shared::admin_kubeconfig::write_private(&path, &text).map_err(KubeconfigError::from);
            handed_over(&config, written)?;
            print(&format!("{} has a context for each node now\n", path.display()))
        }
    }
}

/// Says what is lost, and makes a cluster of this node alone if that is wanted.
async fn recover_if_sure(config: &Config, sure: bool) -> Result<Loss, Failure> {
    let (left, loss) = Left::find(config).await?;
    print(&recover::stated(&loss))?;
    if !sure {
        left.close().await;
        return Err(RecoverCommandError::NotSure.into());
    }
    Ok(left.recover(config).await?)
}
