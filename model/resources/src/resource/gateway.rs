//! gateway.networking.k8s.io/v1 Gateway: addresses and the listeners on them.

pub(crate) mod address;
mod rules;
pub(crate) mod tls;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::listener::free_text;
use super::{GatewayAddress, GatewayStatusAddress, GatewayTls, Listener, LocalObjectReference, RouteGroupKind};
use crate::format;
use crate::meta::{Condition, LabelSelector, ObjectMeta, is_default};

/// gateway.networking.k8s.io/v1 Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gateway {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: GatewaySpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: GatewayStatus,
}

impl Gateway {
    /// The annotation whose value lists, with commas, the listeners that serve no IPv6 clients on the nodes' own addresses.
    pub const IPV4_ONLY: &str = "guideway.dev/ipv4-only";

    /// The annotation whose new value lets a listener bind a port that a service of the host has had.
    pub const RETRY_BIND: &str = "guideway.dev/retry-bind";

    /// Whether [`Gateway::IPV4_ONLY`] names a listener.
    pub fn is_ipv4_only(&self, listener: &str) -> bool {
        let names = self.metadata.annotations.get(Gateway::IPV4_ONLY);
        names.is_some_and(|names| names.split(',').any(|name| name.trim() == listener))
    }
}

/// `spec` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewaySpec {
    /// Name of the GatewayClass.
    #[schemars(length(min = 1, max = 253))]
    pub gateway_class_name: String,
    /// Listeners, by unique name.
    #[schemars(length(min = 1, max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Vec<Listener>,
    /// Addresses that clients connect to; none means one from an IPAddressPool with `autoAssign`, or else the data address of each
    /// node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub addresses: Vec<GatewayAddress>,
    /// Labels, annotations and parameters for the resources that an implementation creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub infrastructure: Option<GatewayInfrastructure>,
    /// Which ListenerSets may attach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_listeners: Option<AllowedListeners>,
    /// TLS toward clients of listeners of mode Terminate and toward backends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<GatewayTls>,
}

/// `infrastructure` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayInfrastructure {
    /// Labels for generated resources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 8, "additionalProperties" = label_value()))]
    pub labels: BTreeMap<String, String>,
    /// Annotations for generated resources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16, "additionalProperties" = free_text()))]
    pub annotations: BTreeMap<String, String>,
    /// Parameters in the Gateway's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters_ref: Option<LocalObjectReference>,
}

/// Which ListenerSets may attach to a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AllowedListeners {
    /// Namespaces whose ListenerSets may attach.
    pub namespaces: ListenerNamespaces,
}

/// Namespaces whose ListenerSets may attach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerNamespaces {
    /// `All`, `Selector`, `Same` or `None`.
    pub from: ListenerNamespaceScope,
    /// Namespace label selector, when `from` is `Selector`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
}

/// Scope of namespaces whose ListenerSets may attach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ListenerNamespaceScope {
    /// Every namespace.
    All,
    /// Those the selector matches.
    Selector,
    /// The Gateway's own.
    Same,
    /// None at all.
    #[default]
    None,
}

/// `status` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayStatus {
    /// Addresses in use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub addresses: Vec<GatewayStatusAddress>,
    /// `Accepted`, `Programmed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Status of each listener.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Vec<ListenerStatus>,
    /// ListenerSets that are attached.
    #[serde(skip_serializing_if = "is_default")]
    pub attached_listener_sets: i32,
}

/// Status of one listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Name of the listener.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub name: String,
    /// Route kinds that the listener supports.
    #[serde(default)]
    #[schemars(length(max = 8))]
    pub supported_kinds: Vec<RouteGroupKind>,
    /// Routes that were accepted on it.
    pub attached_routes: i32,
    /// `Accepted`, `Programmed`, `ResolvedRefs`, `Conflicted`.
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

fn label_value() -> Value {
    json!({ "type": "string", "maxLength": 63, "pattern": format::LABEL_VALUE })
}
