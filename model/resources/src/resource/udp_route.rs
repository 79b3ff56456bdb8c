//! gateway.networking.k8s.io/v1 UDPRoute: which endpoints a UDP listener's flows go to.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::{RouteSpec, RouteStatus};
use crate::meta::{ObjectMeta, is_default};
use crate::validation::FieldErrors;

/// gateway.networking.k8s.io/v1 UDPRoute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UdpRoute {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: RouteSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: RouteStatus,
}

impl Rules for UdpRoute {
    fn check(&self, version: &str, errors: &mut FieldErrors) {
        self.spec.check(version, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
