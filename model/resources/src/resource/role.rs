//! rbac.authorization.k8s.io/v1 Role and ClusterRole: sets of permissions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use crate::meta::ObjectMeta;
use crate::meta::rules::NameRule;
use crate::validation::FieldErrors;

/// rbac.authorization.k8s.io/v1 Role: permissions in its namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Role {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Permissions; rules are additive.
    #[serde(default)]
    #[schemars(length(max = 256))]
    pub rules: Vec<PolicyRule>,
}

/// rbac.authorization.k8s.io/v1 ClusterRole: permissions in the whole cluster, or, through a RoleBinding, in the namespace of that
/// binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRole {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Permissions; rules are additive.
    #[serde(default)]
    #[schemars(length(max = 256))]
    pub rules: Vec<PolicyRule>,
}

/// Verbs that are allowed on resources or on non-resource URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyRule {
    /// Allowed verbs, such as `get`; `*` means all.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 63)))]
    pub verbs: Vec<String>,
    /// Groups of the resources; the empty one is the core group, `*` is every one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 253)))]
    pub api_groups: Vec<String>,
    /// Resources such as `gateways`, or with a sub-resource `gateways/status`; `*` is every one, `*/status` the status
    /// of every one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub resources: Vec<String>,
    /// Names of the objects; without any, all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub resource_names: Vec<String>,
    /// Non-resource URLs such as `/metrics`, or `/openapi/*` for a prefix. Only in a ClusterRole, and effective only through a
    /// ClusterRoleBinding.
    #[serde(default, rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub non_resource_urls: Vec<String>,
}

impl Rules for Role {
    const NAMES: NameRule = NameRule::PathSegment;

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_rules(&self.rules, false, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}

impl Rules for ClusterRole {
    const NAMES: NameRule = NameRule::PathSegment;

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_rules(&self.rules, true, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.rules == other.rules
    }
}

fn check_rules(rules: &[PolicyRule], takes_paths: bool, errors: &mut FieldErrors) {
    for (index, rule) in rules.iter().enumerate() {
        let path = |field: &str| format!("rules[{index}].{field}");
        if rule.non_resource_urls.is_empty() {
            if rule.api_groups.is_empty() {
                errors.required(
                    path("apiGroups"),
                    "must name at least one group; \"\" is the core group",
                );
            }
            if rule.resources.is_empty() {
                errors.required(path("resources"), "must name at least one resource, such as gateways");
            }
            continue;
        }
        if !takes_paths {
            errors.forbidden(
                path("nonResourceURLs"),
                "a Role applies only to objects in its namespace; put non-resource URLs in a ClusterRole",
            );
        } else if !(rule.api_groups.is_empty() && rule.resources.is_empty() && rule.resource_names.is_empty()) {
            errors.forbidden(
                path("nonResourceURLs"),
                "a rule applies either to resources or to non-resource URLs; split it into two rules",
            );
        }
        for (position, url) in rule.non_resource_urls.iter().enumerate() {
            let star_is_last = url.find('*').is_none_or(|star| star + 1 == url.len());
            if url != "*" && !(url.starts_with('/') && star_is_last) {
                errors.invalid_text(
                    path(&format!("nonResourceURLs[{position}]")),
                    url,
                    "must begin with '/', with '*' only as its last character",
                );
            }
        }
    }
}
