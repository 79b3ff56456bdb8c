//! Wire types of `Problem`.

use std::borrow::Cow;

use guideway_resources::meta::Timestamp;
use guideway_state::problems::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that is wrong now. `guideway status` and the dashboard show this list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProblemBody {
    /// The affected object.
    pub object: ProblemObject,
    /// The name of the ExposedService that the object is a part of, in its namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Machine-readable reason, in CamelCase.
    pub reason: String,
    /// The cause.
    pub cause: String,
    /// The remedy.
    pub remedy: String,
    /// Critical if a route serves no client or the cluster accepts no change; Error if some clients fail, or would at the next failure;
    /// Warning if clients are served but something needs repair; Info for a drain.
    pub severity: ProblemSeverity,
    /// When it began; absent if the node does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The revision whose confirmation dismisses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The object that a problem affects.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProblemObject {
    /// A stored kind, or Cluster, Node, Listener or Endpoint.
    pub kind: Cow<'static, str>,
    /// Absent for an object of the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Its name: GATEWAY/LISTENER for a listener, and ADDRESS:PORT for an endpoint.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// How bad a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ProblemSeverity {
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
