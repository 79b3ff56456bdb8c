//! Types shared by TCPRoute, UDPRoute and TLSRoute: parents, rules and status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BackendRef, ParentReference};
use crate::format;
use crate::kind::Kind;
use crate::meta::{Condition, ObjectMeta};
use crate::validation::FieldErrors;

/// `spec` of a TCPRoute and a UDPRoute; part of that of a TLSRoute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteSpec {
    /// Gateways and ListenerSets to attach to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub parent_refs: Vec<ParentReference>,
    /// Exactly one; up to sixteen in `v1alpha2`, of which the first is served.
    #[schemars(length(min = 1, max = 16))]
    pub rules: Vec<RouteRule>,
}

/// One rule of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteRule {
    /// Name of the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub name: Option<String>,
    /// Backends of the rule. An invalid backendRef keeps its share of the sessions, and those sessions are refused.
    #[schemars(length(min = 1, max = 16))]
    pub backend_refs: Vec<BackendRef>,
}

/// `status` of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteStatus {
    /// One entry for each parentRef that belongs to this controller.
    #[schemars(length(max = 32))]
    pub parents: Vec<RouteParentStatus>,
}

/// Status of the route for one parentRef.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteParentStatus {
    /// The parentRef, defaults filled in.
    pub parent_ref: ParentReference,
    /// The controller that wrote this entry.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DOMAIN_PATH))]
    pub controller_name: String,
    /// `Accepted`, `ResolvedRefs`.
    #[schemars(length(min = 1, max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A kind-independent view of a route.
#[derive(Clone, Copy, Debug)]
pub struct AnyRoute<'a> {
    /// TCPRoute, UDPRoute or TLSRoute.
    pub kind: Kind,
    /// Standard object metadata.
    pub metadata: &'a ObjectMeta,
    /// Parents and rules.
    pub spec: &'a RouteSpec,
    /// The hostnames of a TLSRoute, where empty matches all. Always empty for other kinds.
    pub hostnames: &'a [String],
    /// Observed state.
    pub status: &'a RouteStatus,
}

impl RouteSpec {
    /// Maximum rules per route in every version except `v1alpha2`.
    pub(crate) const RULES_MOST: usize = 1;

    /// The backendRefs that carry traffic: those of the first rule.
    pub fn backend_refs(&self) -> &[BackendRef] {
        self.rules.first().map_or(&[], |rule| &rule.backend_refs)
    }

    /// Maximum rules per route in this API version.
    pub(crate) fn max_rules(version: &str) -> Option<usize> {
        (version != "v1alpha2").then_some(Self::RULES_MOST)
    }

    pub(super) fn check(&self, version: &str, errors: &mut FieldErrors) {
        if let Some(limit) = Self::max_rules(version)
            && self.rules.len() > limit
        {
            errors.too_many("spec.rules", self.rules.len(), limit);
        }
        check_parents(&self.parent_refs, errors);
        for (index, rule) in self.rules.iter().enumerate() {
            check_backends(&rule.backend_refs, &format!("spec.rules[{index}]"), errors);
        }
    }
}

/// Multiple references to one parent must select distinct listeners.
fn check_parents(parents: &[ParentReference], errors: &mut FieldErrors) {
    let same_parent = |one: &ParentReference, other: &ParentReference| {
        one.group == other.group && one.kind == other.kind && one.name == other.name && one.namespace == other.namespace
    };
    let pairs = || {
        parents.iter().enumerate().flat_map(|(second, other)| {
            parents[..second]
                .iter()
                .enumerate()
                .filter(move |(_, one)| same_parent(one, other))
                .map(move |(first, one)| ((first, one), (second, other)))
        })
    };
    if let Some(((first, one), (second, _))) =
        pairs().find(|((_, one), (_, other))| one.section_name.is_some() != other.section_name.is_some())
    {
        errors.broken_rule(
            "spec.parentRefs",
            "sectionName must be specified when parentRefs includes 2 or more references to the same parent",
            format_args!("parentRefs[{first}] and parentRefs[{second}] are both {:?}", one.name),
        );
    }
    if let Some(((first, one), (second, _))) =
        pairs().find(|((_, one), (_, other))| one.section_name == other.section_name)
    {
        errors.broken_rule(
            "spec.parentRefs",
            "sectionName must be unique when parentRefs includes 2 or more references to the same parent",
            format_args!(
                "parentRefs[{first}] and parentRefs[{second}] are both {:?} with sectionName {:?}",
                one.name,
                one.section_name.as_deref().unwrap_or_default()
            ),
        );
    }
}

fn check_backends(backends: &[BackendRef], path: &str, errors: &mut FieldErrors) {
    for (index, backend) in backends.iter().enumerate() {
        if backend.is_service() && backend.port.is_none() {
            errors.broken_rule(
                format!("{path}.backendRefs[{index}]"),
                "Must have port for Service reference",
                format_args!("Service {:?} has none", backend.name),
            );
        }
    }
}
