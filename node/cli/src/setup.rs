//! The flags with which `guideway init`, `join` and `restore` write the configuration file.
//!
//! The file gets its name only after the command has succeeded, so a failed command can be repeated with other flags.
//! An existing file is never changed.

use std::fs::{DirBuilder, Permissions};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use guideway_config::{Config, keys};
use tempfile::NamedTempFile;

use super::exit::Failure;
use super::{ConfigArg, load};

const API_PORT: u16 = 7443;
const PEER_PORT: u16 = 7444;

/// The directories that the systemd unit provides for data and for logs.
const SYSTEM_DATA_DIR: &str = "/var/lib/guideway";
const SYSTEM_AUDIT_LOG: &str = "/var/log/guideway/audit.log";

/// Where the configuration of a new node comes from.
#[derive(Debug, Args)]
pub(super) struct SetupArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Name of this node; with --address, writes the configuration file
    #[arg(long, value_name = "NAME", requires = "address")]
    name: Option<String>,
    /// IP address at which other nodes (port 7444) and API clients (port 7443) reach this host
    #[arg(long, value_name = "IP", requires = "name")]
    address: Option<IpAddr>,
    /// Data directory to write into the configuration file. Default: /var/lib/guideway
    #[arg(long, value_name = "DIRECTORY", requires = "name")]
    data_dir: Option<String>,
    /// Audit log to write into the configuration file. Default: /var/log/guideway/audit.log, or with another data
    /// directory audit.log in that
    #[arg(long, value_name = "FILE", requires = "name")]
    audit_log: Option<String>,
}

/// Why the flags give no configuration file.
#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    #[error("{flag}: {problem}")]
    Invalid { flag: &'static str, problem: String },
    #[error("--address: cannot bind {address}: {source}; use an address of this host, as shown by `ip address`")]
    NotLocal { address: IpAddr, source: io::Error },
    #[error("{path:?} exists and does not match {flag}; omit the flags to use that file, or remove it")]
    Conflict { path: PathBuf, flag: &'static str },
    #[error("cannot write the configuration {path:?}: {source}; run as root, or choose another file with --config")]
    Write { path: PathBuf, source: io::Error },
}

/// The configuration of a node that is being created.
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) path: PathBuf,
    /// The file that will become `path`; `None` if `path` exists.
    pending: Option<NamedTempFile>,
}

impl SetupArgs {
    /// Loads the configuration file, or prepares a new one from the flags.
    pub(super) fn prepare(self) -> Result<Setup, Failure> {
        let path = self.config.config;
        let (config, pending) = match self.name.zip(self.address) {
            None => (load(&path)?, None),
            Some((name, address)) => {
                let address = address.to_canonical();
                let text = file_text(&name, address, self.data_dir.as_deref(), self.audit_log.as_deref());
                let wanted = validate(&path, &text)?;
                UdpSocket::bind((address, 0)).map_err(|source| SetupError::NotLocal { address, source })?;
                if path.exists() {
                    let existing = load(&path)?;
                    let given = (self.data_dir.is_some(), self.audit_log.is_some());
                    if let Some(flag) = difference(&existing, &wanted, given) {
                        return Err(SetupError::Conflict { path, flag }.into());
                    }
                    (existing, None)
                } else {
                    let file = stage(&path, &text).map_err(|source| write_error(&path, source))?;
                    (wanted, Some(file))
                }
            }
        };
        Ok(Setup { config, path, pending })
    }
}

impl Setup {
    /// Puts a new configuration file in place. Returns a line that says so, or nothing if the file existed.
    pub(super) fn commit(&mut self) -> Result<String, SetupError> {
        let Some(file) = self.pending.take() else {
            return Ok(String::new());
        };
        file.persist_noclobber(&self.path)
            .map_err(|failure| write_error(&self.path, failure.error))?;
        Ok(format!("Wrote {}.\n", self.path.display()))
    }
}

fn file_text(name: &str, address: IpAddr, data_dir: Option<&str>, audit_log: Option<&str>) -> String {
    let quoted = |text: &str| toml::Value::String(text.to_owned()).to_string();
    // Whoever collects the audit log should not need access to the CA key. With another data directory the node may be
    // unable to write to /var/log.
    let is_system = data_dir.is_none_or(|path| Path::new(path) == Path::new(SYSTEM_DATA_DIR));
    let audit_log = audit_log.or(is_system.then_some(SYSTEM_AUDIT_LOG));
    let audit = audit_log.map_or_else(String::new, |path| format!("\n[audit]\nto = {}\n", quoted(path)));
    let data_dir = data_dir.map_or_else(String::new, |path| format!("data_dir = {}\n", quoted(path)));
    format!(
        "# `guideway check-config --explain` describes every key.\n\
         name = {name}\n{data_dir}\n[peer]\nlisten = \"{peer}\"\n\n[api]\nlisten = \"{api}\"\n{audit}",
        name = quoted(name),
        peer = SocketAddr::new(address, PEER_PORT),
        api = SocketAddr::new(address, API_PORT),
    )
}

/// Applies the rules of the configuration file, and reports the first violation under its flag.
fn validate(path: &Path, text: &str) -> Result<Config, SetupError> {
    let faults = match Config::parse(path, text) {
        Ok((config, _)) => return Ok(config),
        Err(faults) => faults,
    };
    let (key, problem) = faults
        .0
        .into_iter()
        .next()
        .map(|fault| (fault.key, fault.problem))
        .unwrap_or_default();
    let flags = [
        (keys::NAME.name, "--name"),
        (keys::DATA_DIR.name, "--data-dir"),
        (keys::AUDIT_TO.name, "--audit-log"),
        (keys::PEER_LISTEN.name, "--address"),
        (keys::API_LISTEN.name, "--address"),
    ];
    let flag = flags.into_iter().find(|(name, _)| key.as_deref() == Some(*name));
    let flag = flag.map_or("configuration", |(_, flag)| flag);
    Err(SetupError::Invalid { flag, problem })
}

/// The first flag that an existing file contradicts.
fn difference(existing: &Config, wanted: &Config, (has_data_dir, has_audit_log): (bool, bool)) -> Option<&'static str> {
    if existing.name != wanted.name {
        Some("--name")
    } else if existing.peer_listen.ip() != wanted.peer_listen.ip() {
        Some("--address")
    } else if has_data_dir && existing.data_dir != wanted.data_dir {
        Some("--data-dir")
    } else if has_audit_log && existing.audit.target != wanted.audit.target {
        Some("--audit-log")
    } else {
        None
    }
}

/// Writes a temporary file beside `path`. It holds no secret, and the service's user must be able to read it whatever
/// the umask.
fn stage(path: &Path, text: &str) -> io::Result<NamedTempFile> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    if !directory.exists() {
        DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
        std::fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(0o644))?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn write_error(path: &Path, source: io::Error) -> SetupError {
    SetupError::Write {
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use guideway_config::AuditTarget;

    #[test]
    fn new_system_installation_keeps_audit_log_apart_from_keys() {
        let file = |path: &str| AuditTarget::File(path.into());
        for (data_dir, audit_log, expected) in [
            (None, None, file(SYSTEM_AUDIT_LOG)),
            (Some("/var/lib/guideway/"), None, file(SYSTEM_AUDIT_LOG)),
            (Some("/srv/data"), None, AuditTarget::DataDir),
            (Some("/srv/data"), Some("/srv/audit.log"), file("/srv/audit.log")),
        ] {
            let text = file_text("a", IpAddr::from([192, 0, 2, 1]), data_dir, audit_log);
            let config = validate(Path::new("node.toml"), &text).expect("valid");
            assert_eq!(config.audit.target, expected, "{text}");
        }
    }
}
