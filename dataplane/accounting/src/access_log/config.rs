//! Access log settings.

use std::path::PathBuf;

/// Settings of the access log, which has one JSON object per line.
#[derive(Clone, Debug, Default)]
pub struct AccessLogConfig {
    /// The output.
    pub target: AccessLogTarget,
    /// Also one line when a session has reached its endpoint.
    pub open_lines: bool,
}

/// Where access log lines go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// The log is disabled.
    #[default]
    Off,
    /// Standard output.
    Stdout,
    /// Append to this file, creating it if needed. After a rename or deletion, the path is reopened within a second;
    /// until then, lines go to the old file.
    File(PathBuf),
}
