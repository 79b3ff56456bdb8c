//! Resolves a user's effective rules from all matching bindings.

use std::borrow::Cow;
use std::sync::LazyLock;

use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{PolicyRule, RoleKind, RoleRef, Subject, SubjectKind};

use super::{AUTHENTICATED, MASTERS, User};
use crate::state::State;

/// Rules that apply to a user, and their source.
#[derive(Clone, Debug)]
pub struct Grant<'a> {
    /// The rules.
    pub rules: Cow<'a, [PolicyRule]>,
    giver: GrantSource<'a>,
}

/// The source of a grant.
#[derive(Clone, Debug)]
enum GrantSource<'a> {
    /// Membership in [`MASTERS`].
    Masters,
    /// The implicit rules of authenticated users.
    Authenticated,
    /// A binding's kind and qualified name, and its role.
    Binding(&'static str, String, &'a RoleRef),
}

/// All of a user's grants, in evaluation order.
pub type Held<'a> = Vec<Grant<'a>>;

/// The rules of [`MASTERS`].
static EVERYTHING: LazyLock<Vec<PolicyRule>> =
    LazyLock::new(|| crate::built_in_roles::rules_of("cluster-admin", level::CURRENT));

/// The rules of every authenticated user: discovery, self access reviews, and the resources that make, show, verify and undo
/// changes. Those are authorized object by object.
static BASICS: LazyLock<Vec<PolicyRule>> = LazyLock::new(|| {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<String>>();
    vec![
        PolicyRule {
            verbs: words(&["get"]),
            non_resource_urls: words(&["/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*"]),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: words(&["get", "list"]),
            api_groups: words(&["apiextensions.k8s.io"]),
            resources: words(&["customresourcedefinitions"]),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: words(&["create"]),
            api_groups: words(&["authorization.k8s.io"]),
            resources: words(&["selfsubjectaccessreviews", "selfsubjectrulesreviews"]),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: words(&["create"]),
            api_groups: words(&["authentication.k8s.io"]),
            resources: words(&["selfsubjectreviews"]),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: words(&["create"]),
            api_groups: words(&["guideway.dev"]),
            resources: words(&["changesets", "confirmations", "rollbacks", "rolloutreviews"]),
            ..PolicyRule::default()
        },
        // It takes the permission to watch the sessions that are traced.
        PolicyRule {
            verbs: words(&["create"]),
            api_groups: words(&["guideway.dev"]),
            resources: words(&["packettraces"]),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: words(&["get", "list"]),
            api_groups: words(&["guideway.dev"]),
            resources: words(&["revisions"]),
            ..PolicyRule::default()
        },
    ]
});

/// The grants of `user` in `namespace`, or cluster-wide if that is empty.
pub fn held<'a>(state: &'a State, user: &User, namespace: &'a str) -> Held<'a> {
    let mut held = Vec::new();
    if user.is_in(MASTERS) {
        held.push(Grant {
            rules: Cow::Borrowed(EVERYTHING.as_slice()),
            giver: GrantSource::Masters,
        });
        return held;
    }
    if user.is_in(AUTHENTICATED) {
        held.push(Grant {
            rules: Cow::Borrowed(BASICS.as_slice()),
            giver: GrantSource::Authenticated,
        });
    }
    for object in state.list(Kind::ClusterRoleBinding, None, None) {
        if let Object::ClusterRoleBinding(binding) = object
            && binding.subjects.iter().any(|subject| is_named(subject, user, ""))
            && let Some(rules) = rules_of(state, "", &binding.role_ref)
        {
            held.push(Grant {
                rules: Cow::Borrowed(rules),
                giver: GrantSource::Binding("ClusterRoleBinding", binding.metadata.name.clone(), &binding.role_ref),
            });
        }
    }
    if namespace.is_empty() {
        return held;
    }
    for object in state.list(Kind::RoleBinding, Some(namespace), None) {
        if let Object::RoleBinding(binding) = object
            && binding
                .subjects
                .iter()
                .any(|subject| is_named(subject, user, namespace))
            && let Some(rules) = rules_of(state, namespace, &binding.role_ref)
        {
            let name = format!("{namespace}/{}", binding.metadata.name);
            held.push(Grant {
                // Non-resource URLs are not namespaced.
                rules: rules
                    .iter()
                    .filter(|rule| rule.non_resource_urls.is_empty())
                    .cloned()
                    .collect(),
                giver: GrantSource::Binding("RoleBinding", name, &binding.role_ref),
            });
        }
    }
    held
}

/// The rules of the role that a binding in `namespace` gives; `None` if there is no such role.
pub(super) fn rules_of<'a>(state: &'a State, namespace: &str, role: &RoleRef) -> Option<&'a [PolicyRule]> {
    let (kind, namespace) = match role.kind {
        RoleKind::Role => (Kind::Role, namespace),
        RoleKind::ClusterRole => (Kind::ClusterRole, ""),
    };
    let key = ObjectKey {
        kind,
        namespace: namespace.to_owned(),
        name: role.name.clone(),
    };
    match state.get(&key)? {
        Object::Role(role) => Some(&role.rules),
        Object::ClusterRole(role) => Some(&role.rules),
        _ => None,
    }
}

/// Whether a subject of a binding in the namespace `home` matches a user. A service account's namespace defaults to
/// `home`.
fn is_named(subject: &Subject, user: &User, home: &str) -> bool {
    match subject.kind {
        SubjectKind::User => subject.name == user.name,
        SubjectKind::Group => user.is_in(&subject.name),
        SubjectKind::ServiceAccount => user
            .name
            .strip_prefix("system:serviceaccount:")
            .and_then(|account| account.split_once(':'))
            .is_some_and(|(namespace, name)| {
                let wanted = if subject.namespace.is_empty() {
                    home
                } else {
                    &subject.namespace
                };
                (namespace, name) == (wanted, subject.name.as_str())
            }),
    }
}

impl Grant<'_> {
    /// Describes the source of the grant.
    pub fn reason(&self) -> String {
        match &self.giver {
            GrantSource::Masters => format!("the group {MASTERS:?} may do everything"),
            GrantSource::Authenticated => "every authenticated user may do this".to_owned(),
            GrantSource::Binding(kind, name, role) => {
                let role_kind = match role.kind {
                    RoleKind::Role => "Role",
                    RoleKind::ClusterRole => "ClusterRole",
                };
                format!("{kind} {name:?} gives {role_kind} {:?}", role.name)
            }
        }
    }
}

/// The namespaces in which a RoleBinding names the user.
pub fn bound_namespaces<'a>(state: &'a State, user: &User) -> std::collections::BTreeSet<&'a str> {
    let bindings = state
        .list(Kind::RoleBinding, None, None)
        .filter_map(|object| match object {
            Object::RoleBinding(binding) => Some((binding.metadata.namespace.as_str(), &binding.subjects)),
            _ => None,
        });
    let own =
        bindings.filter(|(namespace, subjects)| subjects.iter().any(|subject| is_named(subject, user, namespace)));
    own.map(|(namespace, _)| namespace).collect()
}
