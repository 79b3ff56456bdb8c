//! guideway.dev/v1alpha1 FloatingAddress: one assigned address of an IPAddressPool.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::{Announce, MoveReport, PlacementStatus};
use crate::meta::rules::NameRule;
use crate::meta::{Condition, ObjectMeta, Timestamp, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 FloatingAddress: an assigned address of an IPAddressPool, which is its name. The cluster creates and
/// deletes these objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FloatingAddress {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// A pending move.
    #[serde(default)]
    pub spec: FloatingAddressSpec,
    /// Who uses the address and which node has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: FloatingAddressStatus,
}

/// `spec` of a FloatingAddress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FloatingAddressSpec {
    /// Moves a Layer2 or Hook address to the node of this name, once. The cluster clears the field when the address has moved, or when
    /// that node is down or drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub move_to: Option<String>,
}

/// `status` of a FloatingAddress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FloatingAddressStatus {
    /// Name of the IPAddressPool.
    pub pool: String,
    /// How the pool announces it.
    pub announce: Announce,
    /// The objects that use it.
    // Shared between versions, because there may be thousands and each new user makes another version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Arc<AddressUser>>,
    /// For a NAT source address, the only node that allocates its ports. The address returns there whenever it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// Layer2 and Hook: the node that the others have elected to serve it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Layer2 and Hook: rises with each change of owner. In a conflict the higher epoch wins.
    #[serde(skip_serializing_if = "is_default")]
    pub epoch: u32,
    /// Layer2 and Hook: the nodes that can take over, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub successors: Vec<String>,
    /// The nodes that have it on an interface: the owner, or with BGP every eligible node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Layer2 and Hook: the last change of owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_move: Option<AddressMove>,
    /// If the pool has `placement`: the order of the nodes, and a planned move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<PlacementStatus>,
    /// Hook: the state of the owner's calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hook: Option<HookStatus>,
    /// `Announced` and `FailoverReady`; none if the pool's `announce` is None.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// The hook that routes an address to its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HookStatus {
    /// `spec.hook` of the pool.
    pub name: String,
    /// The result of the owner's last call.
    pub state: HookState,
    /// The owner's consecutive failed calls.
    #[serde(skip_serializing_if = "is_default")]
    pub failures: u32,
    /// The last failure on any owner, with the end of the hook's standard error. It stays after a success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// When the cluster recorded that failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_time: Option<Timestamp>,
}

/// The result of the last call of a hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HookState {
    /// The address has no owner, or the owner's first call has not ended.
    #[default]
    Pending,
    /// It exited with status 0.
    Succeeded,
    /// It failed or timed out, and is retried.
    Failed,
}

/// An object that uses a floating address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AddressUser {
    /// Kind of the object.
    pub kind: AddressUserKind,
    /// Its namespace; absent for the API and NAT.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Its name; for the API and NAT, the name of the pool.
    pub name: String,
}

/// The kinds of user of a floating address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum AddressUserKind {
    /// A Gateway.
    Gateway,
    /// A Service of type LoadBalancer.
    Service,
    /// The API and the dashboard, through a pool's `apiAddress`.
    #[serde(rename = "API")]
    Api,
    /// Kernel forwarding, as a source address from a pool with purpose Source.
    #[serde(rename = "NAT")]
    Nat,
}

/// A change of owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AddressMove {
    /// When the cluster recorded it.
    pub time: Timestamp,
    /// The previous owner; absent for the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The new owner.
    pub to: String,
    /// Why the address moved.
    pub reason: MoveReason,
    /// The effect on clients. The new owner adds it a few seconds after the move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<MoveReport>,
}

impl FloatingAddress {
    /// The address; `None` if the name is not one, which admission refuses.
    pub fn address(&self) -> Option<IpAddr> {
        self.metadata.name.parse().ok()
    }
}

impl Rules for FloatingAddress {
    const NAMES: NameRule = NameRule::PathSegment;

    /// Only the cluster creates these objects, and the state checks `spec.moveTo` against its members.
    fn check(&self, _version: &str, _errors: &mut FieldErrors) {}

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

/// Why an address changed its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MoveReason {
    /// The address had no owner yet.
    Assigned,
    /// The owner stopped sending heartbeats, or lost its link.
    OwnerLost,
    /// The owner was drained.
    Drained,
    /// The owner was shut down.
    Shutdown,
    /// An operator moved it.
    Requested,
    /// The owner stopped following the replicated log, so its configuration was out of date.
    OwnerBehind,
    /// A NAT source address went back to its home node.
    ReturnedHome,
    /// The pool's `placement` moved it.
    Placement,
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MoveReason::Assigned => "Assigned",
            MoveReason::OwnerLost => "OwnerLost",
            MoveReason::Drained => "Drained",
            MoveReason::Shutdown => "Shutdown",
            MoveReason::Requested => "Requested",
            MoveReason::OwnerBehind => "OwnerBehind",
            MoveReason::ReturnedHome => "ReturnedHome",
            MoveReason::Placement => "Placement",
        })
    }
}
