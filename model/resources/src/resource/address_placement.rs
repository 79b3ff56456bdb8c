//! `spec.placement` of an IPAddressPool, and `status.placement` of its FloatingAddresses.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time_span::{DurationBounds, GatewayDuration};
use crate::meta::is_default;
use crate::validation::FieldErrors;

const DEFAULT_FAILBACK_AFTER: Duration = Duration::from_secs(60);

/// Which nodes should own the addresses of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AddressPlacement {
    /// Put the addresses of one Gateway or Service on different nodes, and give each node about the same number.
    #[serde(skip_serializing_if = "is_default")]
    pub spread: bool,
    /// Names of nodes, best first. With `spread`, the addresses are spread over these nodes while one of them is available.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub preferred_nodes: Vec<String>,
    /// How long a node must be free of faults before addresses move to it. Default 60s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failback_after: Option<GatewayDuration>,
}

/// The leader's placement of one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacementStatus {
    /// Every node, in the order in which they take the address.
    pub nodes: Vec<String>,
    /// The nodes that have a fault, or had one within `failbackAfter`. They take the address only if no other can.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unstable: Vec<String>,
    /// The target of a planned move that is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_to: Option<String>,
}

impl AddressPlacement {
    /// `failbackAfter`, or its default.
    pub fn failback_delay(&self) -> Duration {
        (self.failback_after.as_ref()).map_or(DEFAULT_FAILBACK_AFTER, GatewayDuration::length)
    }

    pub(super) fn check(&self, errors: &mut FieldErrors) {
        if !self.spread && self.preferred_nodes.is_empty() {
            errors.forbidden(
                "spec.placement",
                "must set spread or preferredNodes; leave it out if addresses should stay where they are",
            );
        }
        for (index, name) in self.preferred_nodes.iter().enumerate() {
            if self.preferred_nodes[..index].contains(name) {
                let path = format!("spec.placement.preferredNodes[{index}]");
                errors.invalid_text(path, name, "must not be repeated; list each node once");
            }
        }
        DurationBounds::FAILBACK.check(self.failback_after.as_ref(), "spec.placement.failbackAfter", errors);
    }
}
