//! Wire types of the computed kinds. Handlers build responses from them, and `openapi` derives their schemas.
//!
//! Doc comments are published as descriptions. A `*Body` holds an object's fields other than `apiVersion`, `kind` and
//! `metadata`. Reviews and change sets have no body type, because their response is the request with a `status` added.

pub(crate) mod access;
pub(crate) mod certificate;
pub(crate) mod change_set;
pub(crate) mod closed_session;
pub(crate) mod custom_resource;
pub(crate) mod effective_policy;
pub(crate) mod endpoint_health;
pub(crate) mod event;
pub(crate) mod exposed_service;
pub(crate) mod node;
pub(crate) mod packet_trace;
pub(crate) mod performance;
pub(crate) mod pin;
pub(crate) mod pool;
pub(crate) mod problem;
pub(crate) mod review;
pub(crate) mod revision;
pub(crate) mod rollout;
pub(crate) mod session;
pub(crate) mod session_group;
pub(crate) mod switchover;
pub(crate) mod traffic_stats;

use std::borrow::Cow;
use std::collections::BTreeMap;

use guideway_plan::node::Protocol;
use guideway_plan::plan::{ListenerName, Why};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::catalog::api_version;
use crate::request::target::Target;

/// An object of the kind and version that `target` names.
pub(crate) fn object(target: &Target, metadata: impl Serialize, body: impl Serialize) -> Value {
    let version = api_version(target.resource.group, target.version);
    object_of_kind(&version, target.resource.name, metadata, body)
}

/// An object of the given `apiVersion` and `kind`.
pub(crate) fn object_of_kind(api_version: &str, kind: &str, metadata: impl Serialize, body: impl Serialize) -> Value {
    to_json(Envelope {
        api_version,
        kind,
        metadata,
        body,
    })
}

/// Serializes a wire type. This cannot fail, because all map keys are strings.
pub(crate) fn to_json(value: impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// Reads a request's `spec`; anything but an object counts as empty. The fields of `T` accept any JSON value, so
/// that the handler can report every invalid field with its path.
pub(crate) fn from_json<T: DeserializeOwned + Default>(value: &Value) -> T {
    if value.is_object() {
        T::deserialize(value).unwrap_or_default()
    } else {
        T::default()
    }
}

/// The JSON Schema of `T`, without references.
pub(crate) fn schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let mut generator = settings.into_generator();
    generator.subschema_for::<T>().into()
}

/// The JSON names of the fields of `T`.
pub(crate) fn field_names<T: JsonSchema>() -> Vec<String> {
    let schema = schema::<T>();
    let fields = schema["properties"].as_object();
    fields
        .map(|fields| fields.keys().cloned().collect())
        .unwrap_or_default()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Envelope<'a, M, B> {
    api_version: &'a str,
    kind: &'a str,
    metadata: M,
    #[serde(flatten)]
    body: B,
}

/// The fields of `ObjectMeta` that computed objects have. Unlike there, an empty name is serialized.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    pub(crate) uid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) creation_timestamp: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<&'static str, &'static str>,
}

impl Metadata {
    /// Metadata of a namespaced object.
    pub(crate) fn namespaced(namespace: &str, name: String, uid: String) -> Metadata {
        Metadata {
            name,
            namespace: Some(namespace.to_owned()),
            uid,
            ..Metadata::default()
        }
    }
}

/// An embedded object whose fields the schema does not describe.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct RawObject(pub(crate) Value);

impl JsonSchema for RawObject {
    fn schema_name() -> Cow<'static, str> {
        "RawObject".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
    }
}

/// Reference to a listener.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListenerRef {
    /// Namespace of the Gateway or ListenerSet.
    pub(crate) namespace: String,
    /// Name of the Gateway, or `ListenerSet:` followed by the name of the ListenerSet.
    pub(crate) gateway: String,
    /// Name of the listener.
    pub(crate) name: String,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum TransportProtocol {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChoiceReason {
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
