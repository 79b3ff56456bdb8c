//! rbac.authorization.k8s.io/v1 RoleBinding and ClusterRoleBinding: grant a role to subjects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::{IMMUTABLE, Rules};
use crate::meta::ObjectMeta;
use crate::meta::rules::NameRule;
use crate::validation::{FieldErrors, ShownVariant};

/// The group of roles and bindings, and of the users and groups that bindings name.
pub const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

/// rbac.authorization.k8s.io/v1 RoleBinding: grants a role to subjects in its namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleBinding {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The users, groups and service accounts that get the role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub subjects: Vec<Subject>,
    /// A Role of the same namespace, or a ClusterRole; immutable.
    pub role_ref: RoleRef,
}

/// rbac.authorization.k8s.io/v1 ClusterRoleBinding: grants a ClusterRole to subjects in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRoleBinding {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The users, groups and service accounts that get the role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub subjects: Vec<Subject>,
    /// A ClusterRole; immutable.
    pub role_ref: RoleRef,
}

/// A user, group or service account. It need not exist as an object: a user is a name in a certificate or a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    /// `User`, `Group` or `ServiceAccount`.
    pub kind: SubjectKind,
    /// API group of `kind`; defaulted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 253))]
    pub api_group: String,
    /// Name of the user, the group or the service account.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of a service account.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 63))]
    pub namespace: String,
}

/// Kind of a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SubjectKind {
    /// One user.
    #[default]
    User,
    /// Everyone in a group.
    Group,
    /// The user `system:serviceaccount:NAMESPACE:NAME`, as Kubernetes calls its service accounts.
    ServiceAccount,
}

/// The role that a binding grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RoleRef {
    /// API group of `kind`; defaulted.
    #[serde(default)]
    #[schemars(length(max = 253))]
    pub api_group: String,
    /// `Role` or `ClusterRole`.
    pub kind: RoleKind,
    /// Name of the role. It need not exist yet.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Kind of a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RoleKind {
    /// A Role in the binding's namespace.
    Role,
    /// A ClusterRole.
    #[default]
    ClusterRole,
}

impl Subject {
    /// A user or a group.
    pub fn new(kind: SubjectKind, name: &str) -> Subject {
        Subject {
            kind,
            api_group: RBAC_GROUP.to_owned(),
            name: name.to_owned(),
            namespace: String::new(),
        }
    }
}

impl RoleRef {
    /// The role of this kind and name.
    pub fn new(kind: RoleKind, name: &str) -> RoleRef {
        RoleRef {
            api_group: RBAC_GROUP.to_owned(),
            kind,
            name: name.to_owned(),
        }
    }
}

impl Rules for RoleBinding {
    const NAMES: NameRule = NameRule::PathSegment;

    fn fill_defaults(&mut self) {
        fill_groups(&mut self.subjects, &mut self.role_ref);
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_groups(&self.subjects, &self.role_ref, errors);
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        check_same_role(&old.role_ref, &self.role_ref, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        (&self.subjects, &self.role_ref) == (&other.subjects, &other.role_ref)
    }
}

impl Rules for ClusterRoleBinding {
    const NAMES: NameRule = NameRule::PathSegment;

    fn fill_defaults(&mut self) {
        fill_groups(&mut self.subjects, &mut self.role_ref);
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        check_groups(&self.subjects, &self.role_ref, errors);
        if self.role_ref.kind != RoleKind::ClusterRole {
            errors.not_supported("roleRef.kind", "Role", &["ClusterRole"]);
        }
        for (index, subject) in self.subjects.iter().enumerate() {
            if subject.kind == SubjectKind::ServiceAccount && subject.namespace.is_empty() {
                errors.required(
                    format!("subjects[{index}].namespace"),
                    "must be set for a ServiceAccount: this binding has no namespace to default to",
                );
            }
        }
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        check_same_role(&old.role_ref, &self.role_ref, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        (&self.subjects, &self.role_ref) == (&other.subjects, &other.role_ref)
    }
}

impl SubjectKind {
    fn api_group(self) -> &'static str {
        match self {
            SubjectKind::User | SubjectKind::Group => RBAC_GROUP,
            SubjectKind::ServiceAccount => "",
        }
    }
}

fn fill_groups(subjects: &mut [Subject], role: &mut RoleRef) {
    for subject in subjects {
        if subject.api_group.is_empty() {
            subject.kind.api_group().clone_into(&mut subject.api_group);
        }
    }
    if role.api_group.is_empty() {
        RBAC_GROUP.clone_into(&mut role.api_group);
    }
}

fn check_groups(subjects: &[Subject], role: &RoleRef, errors: &mut FieldErrors) {
    for (index, subject) in subjects.iter().enumerate() {
        let expected = subject.kind.api_group();
        if subject.api_group != expected {
            errors.not_supported(format!("subjects[{index}].apiGroup"), &subject.api_group, &[expected]);
        }
    }
    if role.api_group != RBAC_GROUP {
        errors.not_supported("roleRef.apiGroup", &role.api_group, &[RBAC_GROUP]);
    }
}

fn check_same_role(old: &RoleRef, new: &RoleRef, errors: &mut FieldErrors) {
    if old != new {
        errors.broken_rule(
            "roleRef",
            IMMUTABLE,
            format_args!(
                "it is {} {:?} and cannot become {} {:?}; delete the binding and create another",
                ShownVariant(old.kind),
                old.name,
                ShownVariant(new.kind),
                new.name
            ),
        );
    }
}
