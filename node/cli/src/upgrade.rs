//! `guideway upgrade`: asks the running node to hand over to a new process.

use std::io;
use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use clap::Args;
use guideway_admin::control::MAX_EXTENSION;
use guideway_admin::control::{self, Request, Response, Upgraded};
use guideway_config::{Config, LoadError};
use guideway_system::text::duration;

use super::ConfigArg;

/// How many of the node's timeouts the command waits: an upgrade has several steps, and another may be ahead of it.
const TIMEOUTS: u32 = 20;

#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Binary to run. Default: the path that the node was started from
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// How long the new process may make no progress before it is killed, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    timeout: u64,
}

/// Why a node was not upgraded.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpgradeError {
    #[error(transparent)]
    Config(#[from] LoadError),
    #[error("cannot resolve a relative path: {0}")]
    Path(io::Error),
    #[error(
        "no node listens on {}: it is stopped, has another data_dir, or runs a version without in-place upgrades; start or \
         restart it",
        .0.display()
    )]
    NotRunning(PathBuf),
    #[error("cannot talk to the node on {}: {source}; run this command as root or as the node's user", path.display())]
    Socket { path: PathBuf, source: io::Error },
    #[error("the node did not report the outcome of the upgrade: {0}; check `guideway status` and the node's log")]
    NoResponse(io::Error),
    #[error("{0}")]
    Failed(String),
}

/// Runs the upgrade and returns its summary.
pub(super) async fn execute(args: UpgradeArgs) -> Result<String, UpgradeError> {
    let data_dir = data_dir(&args.config.config)?;
    let request = Request {
        binary: args.binary.map(absolute).transpose().map_err(UpgradeError::Path)?,
        config: absolute(&args.config.config).map_err(UpgradeError::Path)?,
        timeout: Duration::from_secs(args.timeout),
    };
    let connected = control::connect(&data_dir, request.timeout * TIMEOUTS + MAX_EXTENSION).await;
    let path = data_dir.join(control::FILE);
    let channel = match connected {
        Ok(channel) => channel,
        Err(error) if control::is_stopped(&error) => return Err(UpgradeError::NotRunning(path)),
        Err(source) => return Err(UpgradeError::Socket { path, source }),
    };
    let response = channel.send(&request).and_then(|()| channel.receive::<Response>());
    let upgraded = response.map_err(UpgradeError::NoResponse)?.message;
    Ok(summary(&upgraded.map_err(UpgradeError::Failed)?))
}

/// Reads only `data_dir`. The new binary validates the file, which may have keys that this one does not know.
fn data_dir(path: &Path) -> Result<PathBuf, LoadError> {
    let table = std::fs::read_to_string(path).ok();
    let Some(table) = table.and_then(|text| text.parse::<toml::Table>().ok()) else {
        return Ok(Config::load(path)?.0.data_dir);
    };
    match table.get("data_dir").map(toml::Value::as_str) {
        Some(Some(data_dir)) => Ok(data_dir.into()),
        Some(None) => Ok(Config::load(path)?.0.data_dir),
        None => Ok(Config::parse(path, "name = \"any\"")?.0.data_dir),
    }
}

fn summary(upgraded: &Upgraded) -> String {
    let (pid, version, sessions) = (upgraded.pid, &upgraded.version, upgraded.sessions);
    let mut text = format!(
        "Upgraded to version {version}, pid {pid}.\nHanded over {} TCP connections and {} UDP flows; traffic paused for {}.\n",
        sessions.connections,
        sessions.flows,
        duration::format(upgraded.pause)
    );
    if sessions.remaining > 0 {
        text += &format!(
            "TLS-terminated sessions that stay in the old process until they end or upgrade.deadline passes: {}.\n",
            sessions.remaining
        );
    }
    text
}
