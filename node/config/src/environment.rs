//! Defaults that the environment can replace.

use super::keys::{self, Key};

/// The systemd unit sets this to keep the access log out of the journal.
const DEFAULT_ACCESS_LOG: &str = "GUIDEWAY_DEFAULT_ACCESS_LOG";

/// The TOML text of the value that `key` has when the file omits it; `None` for a required key.
pub(super) fn default_of(key: &Key) -> Option<String> {
    if key.name == keys::ACCESS_LOG_TO.name
        && let Ok(target) = std::env::var(DEFAULT_ACCESS_LOG)
        && !target.is_empty()
    {
        return Some(toml::Value::String(target).to_string());
    }
    key.default.map(str::to_owned)
}
