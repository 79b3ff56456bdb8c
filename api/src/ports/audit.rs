//! The API's interface to the nodes' audit logs.

use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_resources::meta::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Queries the nodes' audit logs. Implementations time out each node after a few seconds.
pub trait AuditLogs: Send + Sync + 'static {
    /// Runs [`AuditLog::newest`](crate::AuditLog::newest) on each of the given nodes.
    fn audit_lines(&self, queries: Vec<(NodeId, AuditQuery)>) -> BoxFuture<'_, FoundAuditLines>;
}

/// The nodes' responses to audit log queries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FoundAuditLines {
    /// Each node's page, or `None` if its audit log is disabled.
    pub pages: Vec<(NodeId, Option<AuditPage>)>,
    /// Nodes that did not respond.
    pub silent: Vec<NodeId>,
}

/// A query on one node's audit log, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditQuery {
    /// Filters that must all match.
    pub tests: Vec<AuditTest>,
    /// Excludes older lines.
    pub since: Timestamp,
    /// Maximum number of lines.
    pub limit: usize,
    /// Returns only lines before this position. `None` starts at the newest line.
    pub before: Option<AuditPosition>,
}

/// An equality or inequality filter on one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditTest {
    /// The JSON field name.
    pub field: String,
    /// The value to compare. A resource also matches without its group, and a source without its port.
    pub value: String,
    /// True for `=`, false for `!=`.
    pub equal: bool,
}

/// A line's position, which is stable across rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPosition {
    /// The file's inode number.
    pub file: u64,
    /// The byte offset in the file.
    pub offset: u64,
}

/// One page of a node's audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AuditPage {
    /// Matching lines, newest first.
    pub lines: Vec<AuditLine>,
    /// The cursor for the next page; `None` on the last page.
    pub next: Option<AuditPosition>,
    /// The earliest `time` of all scanned lines, matching or not.
    pub reached: String,
}

/// An audit log line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuditLine {
    /// The line's position.
    pub place: AuditPosition,
    /// The parsed JSON fields.
    pub fields: Map<String, Value>,
}

impl AuditLine {
    /// When it was written, as text that sorts by time.
    pub(crate) fn time(&self) -> &str {
        self.fields.get("time").and_then(Value::as_str).unwrap_or_default()
    }
}
