//! `guideway backup` and `guideway restore`.

pub(super) mod verify;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use guideway_admin::kubeconfig::AdminError;
use guideway_admin::membership;
use guideway_client::{Access, Client, RequestError};
use guideway_config::Config;
use guideway_consensus::{
    self as consensus, Backup, BackupError, BackupHeader, RestoreError, Restoring, StartError, Stopped,
};
use guideway_plan::NodeId;
use guideway_resources::meta::{Timestamp, UnixMillis};

/// Timeout of the whole download.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(600);

/// API path of the backup download.
const BACKUP: &str = "/backup";

/// The value of `--to` that writes no file.
pub(crate) const STANDARD_OUTPUT: &str = "-";

/// Inputs of `guideway restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreSource {
    /// Backup file written by `guideway backup`
    #[arg(long, value_name = "FILE")]
    pub(crate) from: PathBuf,
    /// Copy of a member's `identity` directory. Without it the cluster gets a new CA, which requires a backup with no
    /// Secrets
    #[arg(long, value_name = "DIR")]
    pub(crate) identity: Option<PathBuf>,
}

/// Why a backup or restore failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupCommandError {
    /// The API request failed.
    #[error(
        "{0}\n\
         Specify a running node with --server URL or --config FILE, or add --stopped to back up a stopped node."
    )]
    Request(#[from] RequestError),
    /// The stopped node's data directory cannot be opened.
    #[error("cannot read this node's data directory: {0}\nIf the node is running, omit --stopped.")]
    Directory(#[from] StartError),
    /// The backup file cannot be written.
    #[error("cannot write {path:?}: {source}")]
    Write { path: PathBuf, source: io::Error },
    /// The backup file is invalid.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The cluster cannot be made.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The cluster was restored, but the admin kubeconfig could not be written.
    #[error(transparent)]
    Admin(#[from] AdminError),
}

/// Downloads a backup from a running node, and verifies it.
pub(crate) async fn of_running(access: Access, to: &Path) -> Result<BackupHeader, BackupCommandError> {
    let bytes = Client::new(access, BACKUP_TIMEOUT).download(BACKUP).await?;
    put(to, &bytes)
}

/// Writes a backup of a node that does not run.
pub(crate) async fn of_stopped(config: &Config, to: &Path) -> Result<BackupHeader, BackupCommandError> {
    let stopped = Stopped::open(&config.data_dir).await?;
    let bytes: Vec<u8> = consensus::backup(stopped.applied()).flatten().collect();
    stopped.close().await;
    put(to, &bytes)
}

/// Writes a temporary file, verifies it, and renames it into place.
fn put(path: &Path, bytes: &[u8]) -> Result<BackupHeader, BackupCommandError> {
    if path == Path::new(STANDARD_OUTPUT) {
        let (header, mut output) = (Backup::decode(path, bytes)?.header, io::stdout().lock());
        let written = match output.is_terminal() {
            true => Err(io::Error::other("it is a terminal; redirect it to a file")),
            false => output.write_all(bytes).and_then(|()| output.flush()),
        };
        let path = PathBuf::from("standard output");
        return written
            .map(|()| header)
            .map_err(|source| BackupCommandError::Write { path, source });
    }
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    let written = guideway_system::private_file::write_private_bytes(&new, bytes);
    written.map_err(|source| BackupCommandError::Write {
        path: new.clone(),
        source,
    })?;
    let header = Backup::read(&new)?.header;
    std::fs::rename(&new, path).map_err(|source| BackupCommandError::Write {
        path: path.to_owned(),
        source,
    })?;
    Ok(header)
}

/// Restores a cluster into the data directory, with this node as its first member.
pub(crate) async fn restore(
    config: &Config,
    args: &RestoreSource,
) -> Result<(NodeId, BackupHeader), BackupCommandError> {
    let backup = Backup::read(&args.from)?;
    let header = backup.header.clone();
    let restoring = Restoring {
        founding: membership::founding(config),
        facts: guideway_admin::node_info::node_info(config),
        identity: args.identity.clone(),
    };
    let plain_services = backup.plain_services();
    let node = consensus::restore(&config.data_dir, backup, restoring).await?;
    guideway_client::warn(&plain_services);
    membership::write_admin(config)?;
    Ok((node, header))
}

/// A short summary of a backup.
pub(crate) fn described(header: &BackupHeader) -> String {
    let names: Vec<&str> = header.nodes.iter().map(|(_, name)| name.as_str()).collect();
    let key = header.sealing_key.as_deref().unwrap_or("none");
    format!(
        "cluster {cluster} at index {index}, last written to at {time}\n\
         {objects} objects, including {secrets} encrypted Secrets (key {key}); members: {names}\n",
        cluster = header.cluster,
        index = header.index,
        time = Timestamp::from(UnixMillis(header.time_ms)),
        objects = header.objects,
        secrets = header.secrets,
        names = names.join(", "),
    )
}
