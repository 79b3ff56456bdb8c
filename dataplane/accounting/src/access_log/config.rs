//! Access log settings.

use std::path::PathBuf;

/// Lines about sessions, one JSON object each.
#[derive(Clone, Debug, Default)]
pub struct AccessLogConfig {
    /// Where they go.
    pub target: AccessLogTarget,
    /// Also one line when a session has reached its endpoint.
    pub open_lines: bool,
}

/// Where access log lines go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// Nowhere.
    #[default]
    Off,
    /// Standard output.
    Stdout,
    /// Appended to this file, which is created if it is not there. When it is renamed or deleted, the path is opened
    /// anew within a second; what was handed over until then goes into the renamed file.
    File(PathBuf),
}
