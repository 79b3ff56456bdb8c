//! Wire types of `Problem`.

use guideway_resources::meta::Timestamp;
use guideway_state::problems::Severity;
use schemars::JsonSchema;
use serde::Serialize;

/// Something that is wrong now. `guideway status` and the dashboard show this list.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ProblemBody {
    /// The affected object.
    pub(crate) object: ProblemObject,
    /// Machine-readable reason, in CamelCase.
    pub(crate) reason: String,
    /// The cause.
    pub(crate) cause: String,
    /// The remedy.
    pub(crate) remedy: String,
    /// Critical if a route serves no client or the cluster accepts no change; Error if some clients fail, or would at the next failure;
    /// Warning if clients are served but something needs repair; Info for a drain.
    pub(crate) severity: ProblemSeverity,
    /// When it began; absent if the node does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<Timestamp>,
    /// The revision whose confirmation dismisses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
}

/// The object that a problem affects.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ProblemObject {
    /// A stored kind, or Cluster, Node, Listener or Endpoint.
    pub(crate) kind: &'static str,
    /// Absent for an object of the cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) namespace: String,
    /// Its name: GATEWAY/LISTENER for a listener, and ADDRESS:PORT for an endpoint.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
}

/// How bad a problem is.
#[derive(Clone, Copy, Serialize, JsonSchema)]
pub(crate) enum ProblemSeverity {
    Critical,
    Error,
    Warning,
    Info,
}

impl From<Severity> for ProblemSeverity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Critical => Self::Critical,
            Severity::Error => Self::Error,
            Severity::Warning => Self::Warning,
            Severity::Info => Self::Info,
        }
    }
}
