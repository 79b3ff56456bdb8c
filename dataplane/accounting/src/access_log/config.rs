//! Access log settings.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

pub use guideway_log_file::Limits as AccessLogLimits;

/// Settings of the access log, which has one JSON object per line.
#[derive(Clone, Debug, Default)]
pub struct AccessLogConfig {
    /// The output.
    pub target: AccessLogTarget,
    /// The limits of a file.
    pub limits: AccessLogLimits,
    /// Also one line when a session has reached its endpoint.
    pub open_lines: bool,
    /// Receives every line too, even if `target` is [`AccessLogTarget::Off`].
    pub sink: Option<Arc<dyn AccessLogSink>>,
    /// Gives the lines their field `server`.
    pub servers: Option<Arc<dyn ServerNames>>,
}

/// Knows the names of servers.
pub trait ServerNames: Debug + Send + Sync {
    /// The name of an endpoint of the route `namespace/name`. It runs on the writer thread.
    fn name(&self, route: &str, endpoint: SocketAddr) -> Option<String>;
}

/// A further destination of the access log, such as syslog.
pub trait AccessLogSink: Debug + Send + Sync {
    /// Takes whole lines, each with its newline. It runs on the writer thread, and must not block.
    fn send(&self, lines: &[u8]);
}

/// Where access log lines go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// The log is disabled.
    #[default]
    Off,
    /// Standard output.
    Stdout,
    /// Append to this file, creating it if needed. After a rename or deletion, it is created again within a second.
    File(PathBuf),
}
