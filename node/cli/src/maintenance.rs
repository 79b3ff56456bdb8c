//! Maintenance commands: backup, recovery, certificates, kubeconfigs and support bundles.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use guideway_admin::kubeconfig::ADMIN_KUBECONFIG;
use guideway_admin::membership;
use guideway_admin::membership::KubeconfigError;
use guideway_config::Config;
use guideway_consensus::{LocalClientError, Loss, identity_summary};

use super::exit::Failure;
use super::output::{self, print};
use super::{ConfigArg, DEFAULT_CONFIG, ServerArgs, access, load, named_config, with_owner_restored};
use crate::recover::{RecoverCommandError, Survivor};
use crate::support_bundle::{self, SupportBundleArgs};
use crate::{backup, recover};

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Back up the replicated state to a file, with Secrets encrypted; requires the cluster-admin role
    Backup(BackupArgs),
    /// Create a new cluster from a backup, with this node as its first member
    Restore(RestoreArgs),
    /// Recover from permanent loss of quorum by making this node the only member
    Recover(RecoverArgs),
    /// Show or rotate this node's certificate
    Certs {
        /// Certificate operation
        #[command(subcommand)]
        task: CertsTask,
    },
    /// Regenerate admin.kubeconfig with a context for each node; run it on the host of a running member
    Kubeconfig(KubeconfigArgs),
    /// Collect the configuration, status, logs and network state of all nodes, without credentials; requires the
    /// cluster-admin role
    SupportBundle(SupportBundleArgs),
}

#[derive(Debug, Args)]
// The flags that select a node are global elsewhere, but `verify` would ignore them.
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, mut_args = |flag| flag.global(false))]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    task: Option<BackupTask>,
    #[command(flatten)]
    server: ServerArgs,
    /// Output file, created with mode 0600, or - for standard output
    #[arg(long, value_name = "FILE", required = true)]
    to: Option<PathBuf>,
    /// Read the data directory of the stopped node given by --config instead of calling the API
    #[arg(long)]
    stopped: bool,
}

#[derive(Debug, Subcommand)]
enum BackupTask {
    /// Prove that a backup restores, by restoring it into a temporary directory; contacts no node
    Verify(backup::verify::VerifyArgs),
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    setup: super::setup::SetupArgs,
    #[command(flatten)]
    restore: backup::RestoreSource,
}

#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Perform the recovery; without this flag, only show what would be lost
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(super) struct KubeconfigArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Print the kubeconfig instead of writing it; it contains a private key
    #[arg(long)]
    print: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum CertsTask {
    /// Replace the node's key and certificate without dropping connections
    Rotate(ConfigArg),
    /// Show the certificates in the node's `identity` directory and their expiry; prints no secrets
    Show(ConfigArg),
}

pub(super) async fn execute(task: Task) -> Result<(), Failure> {
    match task {
        Task::Backup(args) => back_up(args).await,
        Task::SupportBundle(args) => Box::pin(support_bundle::execute(args)).await,
        Task::Restore(args) => {
            let mut setup = args.setup.prepare()?;
            let (node, header) =
                with_owner_restored(&setup.config, backup::restore(&setup.config, &args.restore).await)?;
            print(&setup.commit()?)?;
            print(&output::restored(&setup.config, &setup.path, node, &header))
        }
        Task::Recover(args) => {
            let config = load(&args.config.config)?;
            let loss = with_owner_restored(&config, recover_if_confirmed(&config, args.yes).await)?;
            print(&recover::recovered(&config.name, &loss, &args.config.config))
        }
        Task::Certs {
            task: CertsTask::Rotate(args),
        } => {
            let config = load(&args.config)?;
            let key = membership::local_client(&config)?.rotate().await?;
            print(&output::rotated(&config.name, key))
        }
        Task::Certs {
            task: CertsTask::Show(args),
        } => {
            let config = load(&args.config)?;
            let none = || LocalClientError::NoNode(config.data_dir.display().to_string());
            let shown = identity_summary(&config.data_dir)
                .map_err(LocalClientError::from)?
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
            let written = guideway_admin::kubeconfig::write_private(&path, &text).map_err(KubeconfigError::from);
            with_owner_restored(&config, written)?;
            print(&format!("wrote {} with a context for each node\n", path.display()))
        }
    }
}

async fn back_up(args: BackupArgs) -> Result<(), Failure> {
    if let Some(BackupTask::Verify(args)) = args.task {
        return print(&Box::pin(backup::verify::verify(args)).await?);
    }
    // Required without a subcommand.
    let to = args.to.unwrap_or_default();
    let header = if args.stopped {
        let config = load(&named_config(args.server.config.as_deref()).unwrap_or(DEFAULT_CONFIG.into()))?;
        with_owner_restored(&config, backup::of_stopped(&config, &to).await)?
    } else {
        backup::of_running(access(&args.server)?, &to).await?
    };
    if to == Path::new(backup::STANDARD_OUTPUT) {
        write!(
            std::io::stderr(),
            "{}",
            output::backed_up(Path::new("standard output"), &header)
        )
        .ok();
        return Ok(());
    }
    print(&output::backed_up(&to, &header))
}

/// Prints the recovery preview, and recovers if `--yes` was given.
async fn recover_if_confirmed(config: &Config, confirmed: bool) -> Result<Loss, Failure> {
    let (survivor, loss) = Survivor::find(config).await?;
    print(&recover::preview(&config.name, &loss))?;
    if !confirmed {
        survivor.close().await;
        return Err(RecoverCommandError::NotConfirmed.into());
    }
    Ok(survivor.recover(config).await?)
}
