//! The types of the REST API's computed kinds. The API builds its responses and schemas from them, and the command line reads them.
//!
//! Doc comments are published as descriptions. A `*Body` holds an object's fields other than `apiVersion`, `kind` and
//! `metadata`. Reviews and change sets have no body type, because their response is the request with a `status` added.

#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "the description of a field lists the values of its enum")]

pub mod access;
pub mod certificate;
pub mod change_set;
pub mod closed_session;
pub mod custom_resource;
pub mod effective_policy;
pub mod endpoint_health;
pub mod event;
pub mod exposed_service;
pub mod node;
pub mod object_head;
pub mod packet_trace;
pub mod performance;
pub mod pin;
pub mod pool;
pub mod problem;
pub mod review;
pub mod revision;
pub mod rollout;
pub mod server;
pub mod session;
pub mod session_group;
pub mod sign_in;
pub mod switchover;
pub mod table;
pub mod traffic_stats;

use std::borrow::Cow;
use std::collections::BTreeMap;

use guideway_plan::node::Protocol;
use guideway_plan::plan::{ListenerName, Why};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The header that repeats the warning of a node without a leader.
pub const STALENESS_HEADER: &str = "guideway-staleness";

/// `details` of the `Status` with which a request is refused.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct StatusDetails {
    /// The kind of the object that is invalid.
    pub kind: String,
    pub causes: Vec<StatusCause>,
}

/// The `Status` of a request that has succeeded and returns no object.
#[derive(Clone, Debug, Deserialize)]
pub struct Success {
    pub message: String,
}

/// One reason for a refusal.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct StatusCause {
    pub reason: String,
    pub message: String,
    /// The path in the request.
    pub field: String,
}

/// An object of a computed kind, as a client reads it.
#[derive(Clone, Debug, Deserialize)]
pub struct Computed<B> {
    #[serde(default)]
    pub metadata: Metadata,
    #[serde(flatten)]
    pub body: B,
}

/// The response to a review or a change set, as a client reads it.
#[derive(Clone, Debug, Deserialize)]
pub struct Reviewed<S> {
    pub status: S,
}

/// The name that a value of an enum has in JSON.
pub fn name_of(value: impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(name)) => name,
        _ => String::new(),
    }
}

/// Reads a request's `spec`; anything but an object counts as empty. The fields of `T` accept any JSON value, so
/// that the handler can report every invalid field with its path.
pub fn from_json<T: DeserializeOwned + Default>(value: &Value) -> T {
    if value.is_object() {
        T::deserialize(value).unwrap_or_default()
    } else {
        T::default()
    }
}

/// The fields of `ObjectMeta` that computed objects have. Unlike there, an empty name is serialized.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub uid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creation_timestamp: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Metadata of a namespaced object.
    pub fn namespaced(namespace: &str, name: String, uid: String) -> Metadata {
        Metadata {
            name,
            namespace: Some(namespace.to_owned()),
            uid,
            ..Metadata::default()
        }
    }
}

/// An embedded object whose fields the schema does not describe.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RawObject(pub Value);

impl JsonSchema for RawObject {
    fn schema_name() -> Cow<'static, str> {
        "RawObject".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
    }
}

/// Reference to a listener.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerRef {
    /// Namespace of the Gateway or ListenerSet.
    pub namespace: String,
    /// Name of the Gateway, or `ListenerSet:` followed by the name of the ListenerSet.
    pub gateway: String,
    /// Name of the listener.
    pub name: String,
}

impl From<&ListenerName> for ListenerRef {
    fn from(name: &ListenerName) -> Self {
        ListenerRef {
            namespace: name.namespace.clone(),
            gateway: name.gateway.clone(),
            name: name.listener.clone(),
        }
    }
}

/// Transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum TransportProtocol {
    Tcp,
    Udp,
}

impl From<Protocol> for TransportProtocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
        }
    }
}

/// How an endpoint was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChoiceReason {
    Table,
    Leaving,
    Pin,
    Affinity,
    Grace,
    Redispatch,
    Standby,
    RoundRobin,
    LeastConnections,
    Datagram,
    Replica,
    ConnectionId,
}

impl From<Why> for ChoiceReason {
    fn from(reason: Why) -> Self {
        match reason {
            Why::Table => Self::Table,
            Why::Leaving => Self::Leaving,
            Why::Pin => Self::Pin,
            Why::Affinity => Self::Affinity,
            Why::Grace => Self::Grace,
            Why::Redispatch => Self::Redispatch,
            Why::Standby => Self::Standby,
            Why::RoundRobin => Self::RoundRobin,
            Why::LeastConnections => Self::LeastConnections,
            Why::Datagram => Self::Datagram,
            Why::Replica => Self::Replica,
            Why::ConnectionId => Self::ConnectionId,
        }
    }
}
