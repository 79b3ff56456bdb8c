//! The RBAC authorizer.
//!
//! Follows Kubernetes: rules are additive, a RoleBinding applies in its namespace, and a ClusterRoleBinding everywhere.
//! Without any binding, the group [`MASTERS`] may do everything. Authenticated users may use discovery, review their
//! own access, and submit ChangeSets, whose objects are authorized individually. Everything else is denied.

mod cover;
mod held;

use std::fmt;

use guideway_resources::resource::PolicyRule;

use crate::state::State;

pub use self::cover::{GrantRefusal, check_binding, check_rules};
pub use self::held::{Grant, Held, bound_namespaces, held};

/// The group whose members may do everything, whatever the roles say.
pub const MASTERS: &str = "system:masters";
/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of unauthenticated users.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The user name of unauthenticated requests.
pub const ANONYMOUS: &str = "system:anonymous";

/// The identity behind a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Name.
    pub name: String,
    /// Groups, [`AUTHENTICATED`] or `UNAUTHENTICATED` among them.
    pub groups: Vec<String>,
}

/// The attributes of a request to authorize.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`, or a verb of a resource's own;
    /// for a path, the HTTP method in lower case.
    pub verb: &'a str,
    /// The target of the request.
    pub on: Subject<'a>,
}

/// The target of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// A resource.
    Resource(ResourceAttributes<'a>),
    /// A non-resource URL, such as `/metrics`.
    Path(&'a str),
}

/// The resource that a request targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceAttributes<'a> {
    /// API group; empty for the core group.
    pub group: &'a str,
    /// Plural name of the resource.
    pub resource: &'a str,
    /// Sub-resource such as `status`; empty for the object itself.
    pub subresource: &'a str,
    /// Namespace; empty for cluster-scoped resources and for all namespaces together.
    pub namespace: &'a str,
    /// Name; empty for a collection.
    pub name: &'a str,
}

/// An authorization decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// Which binding allows it; empty if none does.
    pub reason: String,
}

/// Authorizes a request against the roles and bindings in `state`. Linear in the ClusterRoleBindings and the
/// namespace's RoleBindings.
pub fn authorize(state: &State, user: &User, attributes: &Attributes<'_>) -> Decision {
    for grant in held(state, user, attributes.namespace()) {
        if grant.rules.iter().any(|rule| allows(rule, attributes)) {
            return Decision {
                allowed: true,
                reason: grant.reason(),
            };
        }
    }
    Decision {
        allowed: false,
        reason: String::new(),
    }
}

/// Whether a rule allows a request.
pub(crate) fn allows(rule: &PolicyRule, attributes: &Attributes<'_>) -> bool {
    let has = |list: &[String], value: &str| list.iter().any(|entry| entry == "*" || entry == value);
    if !has(&rule.verbs, attributes.verb) {
        return false;
    }
    match attributes.on {
        Subject::Path(path) => rule
            .non_resource_urls
            .iter()
            .any(|pattern| match pattern.strip_suffix('*') {
                Some(begin) => path.starts_with(begin),
                None => path == pattern,
            }),
        Subject::Resource(request) => {
            has(&rule.api_groups, request.group)
                && rule.resources.iter().any(|resource| names(resource, &request))
                && (rule.resource_names.is_empty()
                    || (!request.name.is_empty() && rule.resource_names.iter().any(|name| name == request.name)))
        }
    }
}

/// Whether a pattern such as `*`, `gateways`, `gateways/status` or `*/status` matches the requested resource.
fn names(pattern: &str, request: &ResourceAttributes<'_>) -> bool {
    if pattern == "*" {
        return true;
    }
    let (resource, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
    subresource == request.subresource && (resource == request.resource || (resource == "*" && !subresource.is_empty()))
}

impl User {
    /// An authenticated user.
    pub fn authenticated(name: impl Into<String>, mut groups: Vec<String>) -> User {
        // These two groups are set only here, never by a credential.
        groups.retain(|group| group != AUTHENTICATED && group != UNAUTHENTICATED);
        groups.push(AUTHENTICATED.to_owned());
        User {
            name: name.into(),
            groups,
        }
    }

    /// The anonymous user.
    pub fn anonymous() -> User {
        User {
            name: ANONYMOUS.to_owned(),
            groups: vec![UNAUTHENTICATED.to_owned()],
        }
    }

    /// Whether the user is in a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }
}

impl Default for Subject<'_> {
    fn default() -> Self {
        Subject::Path("")
    }
}

impl<'a> Attributes<'a> {
    /// A resource request.
    pub fn resource(verb: &'a str, on: ResourceAttributes<'a>) -> Attributes<'a> {
        Attributes {
            verb,
            on: Subject::Resource(on),
        }
    }

    /// A non-resource request.
    pub fn path(verb: &'a str, path: &'a str) -> Attributes<'a> {
        Attributes {
            verb,
            on: Subject::Path(path),
        }
    }

    fn namespace(&self) -> &'a str {
        match self.on {
            Subject::Resource(request) => request.namespace,
            Subject::Path(_) => "",
        }
    }
}

/// Completes "may not ...": `get secrets in the namespace "shop"`.
impl fmt::Display for Attributes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = match self.on {
            Subject::Path(path) => return write!(f, "{} the path {path:?}", self.verb),
            Subject::Resource(request) => request,
        };
        write!(f, "{} {}", self.verb, request.resource)?;
        if !request.group.is_empty() {
            write!(f, ".{}", request.group)?;
        }
        if !request.subresource.is_empty() {
            write!(f, "/{}", request.subresource)?;
        }
        match request.namespace {
            "" => f.write_str(" at the cluster scope"),
            namespace => write!(f, " in the namespace {namespace:?}"),
        }
    }
}

#[cfg(test)]
mod tests;
