//! Wire type of an audit log line, which is also the body of an `AuditRecord`.

use guideway_resources::meta::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

/// An entry in a node's audit log: the user, the action, the source address and the outcome. Fields that do not apply
/// are absent.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AuditEntry {
    /// When the entry was written.
    pub(crate) time: Timestamp,
    /// The node that wrote the entry.
    pub(crate) node: String,
    /// Type of the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) event: Option<EntryType>,
    /// Name of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Groups of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) groups: Option<Vec<String>>,
    /// The authenticated user, if the request used impersonation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) impersonated_by: Option<String>,
    /// ID of the API token that was used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// Address and port of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<String>,
    /// RBAC verb, or the membership operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verb: Option<String>,
    /// Plural name and API group of the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
    /// Subresource such as status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subresource: Option<String>,
    /// Namespace of the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// Name of the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// URL path of a non-resource request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// ID of the join token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) join_token: Option<String>,
    /// ID of the removed node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) number: Option<u64>,
    /// Number of entries for this user and address that the rate limit dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_out: Option<u64>,
    /// resourceVersion of the object before the write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<u64>,
    /// resourceVersion of the object after the write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<u64>,
    /// Raft log index of the write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) index: Option<u64>,
    /// Outcome of the request; unknown if it timed out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<EntryOutcome>,
    /// HTTP status code of the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<u16>,
    /// Error message sent to the client; for an invalid request, only the reason and the fields. For failed authentication, the cause,
    /// which the client is not told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
}

/// Type of an audited event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum EntryType {
    Write,
    Refused,
    Backup,
    Membership,
    SignIn,
    SignOut,
    SignInFailed,
    LeftOut,
    SupportBundle,
}

/// Outcome of an audited request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EntryOutcome {
    Done,
    Failed,
    Refused,
    Unknown,
}
