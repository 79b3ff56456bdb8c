//! Defaults that the environment can replace.

use std::path::Path;

use super::backup::DEFAULT_DIRECTORY;
use super::keys::{self, Key};

/// The systemd unit sets this to keep the access log out of the journal.
const DEFAULT_ACCESS_LOG: &str = "GUIDEWAY_DEFAULT_ACCESS_LOG";

/// The directories that systemd has created for the unit. With that of the backups among them, a node backs up daily.
const STATE_DIRECTORY: &str = "STATE_DIRECTORY";

/// The TOML text of the value that `key` has when the file omits it; `None` for a required key.
pub(super) fn default_of(key: &Key) -> Option<String> {
    if key.name == keys::ACCESS_LOG_TO.name
        && let Ok(target) = std::env::var(DEFAULT_ACCESS_LOG)
        && !target.is_empty()
    {
        return Some(toml::Value::String(target).to_string());
    }
    if key.name == keys::BACKUP_INTERVAL.name
        && let Some(directories) = std::env::var_os(STATE_DIRECTORY)
        && std::env::split_paths(&directories).any(|directory| directory == Path::new(DEFAULT_DIRECTORY))
    {
        return Some("\"1d\"".to_owned());
    }
    key.default.map(str::to_owned)
}
