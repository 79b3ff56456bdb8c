//! gateway.networking.k8s.io/v1 ListenerSet: additional listeners for a Gateway, possibly owned by another team.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::listener::check_listeners;
use super::rules::Rules;
use super::{Listener, ListenerStatus, ParentGatewayReference};
use crate::meta::{Condition, ObjectMeta, is_default};
use crate::validation::FieldErrors;

/// gateway.networking.k8s.io/v1 ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerSet {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: ListenerSetSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: ListenerSetStatus,
}

/// `spec` of a ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerSetSpec {
    /// The Gateway to attach to.
    pub parent_ref: ParentGatewayReference,
    /// Listeners, by unique name.
    #[schemars(length(min = 1, max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Vec<Listener>,
}

/// `status` of a ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerSetStatus {
    /// `Accepted`, `Programmed`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Status of each listener.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Vec<ListenerStatus>,
}

impl Rules for ListenerSet {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_listeners(&self.spec.listeners, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
