//! A stored object of any kind, and its key.

mod acme;
mod address_user;
mod rebalance;
mod variants;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kind::{Kind, with_kinds};
use crate::meta::rules::NameRule;
use crate::meta::{self, ObjectMeta};
use crate::resource::rules::{IMMUTABLE, Rules};
use crate::resource::{self, AnyPolicy, AnyRoute, PolicyStatus, RouteStatus};
use crate::validation::{Cause, FieldErrors};

pub(crate) use self::variants::{for_each_pair, for_each_type, for_each_variant};

/// Kind, namespace and name, which identify an object. `Ord` is the order of list responses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    /// Stored kind.
    pub kind: Kind,
    /// Namespace; empty for cluster-scoped kinds.
    pub namespace: String,
    /// Name.
    pub name: String,
}

macro_rules! define_object {
    ($($kind:ident($name:literal, $($columns:tt)*))*) => {
        /// One object. The variants are shared, so that a state and its clones hold each object once.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "kind")]
        pub enum Object {
            $(
                #[doc = concat!("`", $name, "`")]
                #[serde(rename = $name)]
                $kind(Arc<resource::$kind>),
            )*
        }

        impl Object {
            /// The stored kind.
            pub fn kind(&self) -> Kind {
                match self {
                    $(Object::$kind(_) => Kind::$kind,)*
                }
            }
        }

        $(impl From<Arc<resource::$kind>> for Object {
            fn from(object: Arc<resource::$kind>) -> Self {
                Object::$kind(object)
            }
        })*
    };
}
with_kinds!([define_object]);

/// How to handle unknown and duplicate fields (Kubernetes `fieldValidation`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Refuse, naming each path.
    #[default]
    Strict,
    /// Drop them and return a warning for each.
    Warn,
    /// Drop them silently.
    Ignore,
}

/// An object that was read, defaulted and validated.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The object, with server-side defaults filled in; its status is empty.
    pub object: Object,
    /// One sentence for each `Warning:` header.
    pub warnings: Vec<String>,
}

impl Object {
    /// `metadata`.
    pub fn meta(&self) -> &ObjectMeta {
        for_each_variant!(self, inner => &inner.metadata)
    }

    /// Mutable `metadata`; clones the object if it is shared.
    pub fn meta_mut(&mut self) -> &mut ObjectMeta {
        for_each_variant!(self, inner => &mut Arc::make_mut(inner).metadata)
    }

    /// The object's key.
    pub fn key(&self) -> ObjectKey {
        let meta = self.meta();
        ObjectKey {
            kind: self.kind(),
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
        }
    }

    /// A kind-independent view, if this is a route.
    pub fn as_route(&self) -> Option<AnyRoute<'_>> {
        let kind = self.kind();
        let (metadata, spec, hostnames, status) = match self {
            Object::TcpRoute(route) => (&route.metadata, &route.spec, &[][..], &route.status),
            Object::UdpRoute(route) => (&route.metadata, &route.spec, &[][..], &route.status),
            Object::TlsRoute(route) => {
                let spec = &route.spec;
                (&route.metadata, &spec.route, spec.hostnames.as_slice(), &route.status)
            }
            _ => return None,
        };
        Some(AnyRoute {
            kind,
            metadata,
            spec,
            hostnames,
            status,
        })
    }

    /// A route's mutable status; clones the object if it is shared.
    pub fn route_status_mut(&mut self) -> Option<&mut RouteStatus> {
        match self {
            Object::TcpRoute(route) => Some(&mut Arc::make_mut(route).status),
            Object::UdpRoute(route) => Some(&mut Arc::make_mut(route).status),
            Object::TlsRoute(route) => Some(&mut Arc::make_mut(route).status),
            _ => None,
        }
    }

    /// A kind-independent view, if this is a policy.
    pub fn as_policy(&self) -> Option<AnyPolicy<'_>> {
        let kind = self.kind();
        let (metadata, targets, status) = match self {
            Object::BackendTlsPolicy(policy) => (&policy.metadata, &policy.spec.target_refs, &policy.status),
            Object::ClientTrafficPolicy(policy) => (&policy.metadata, &policy.spec.target_refs, &policy.status),
            Object::BackendTrafficPolicy(policy) => (&policy.metadata, &policy.spec.target_refs, &policy.status),
            _ => return None,
        };
        Some(AnyPolicy {
            kind,
            metadata,
            targets,
            status,
        })
    }

    /// A policy's mutable status; clones the object if it is shared.
    pub fn policy_status_mut(&mut self) -> Option<&mut PolicyStatus> {
        match self {
            Object::BackendTlsPolicy(policy) => Some(&mut Arc::make_mut(policy).status),
            Object::ClientTrafficPolicy(policy) => Some(&mut Arc::make_mut(policy).status),
            Object::BackendTrafficPolicy(policy) => Some(&mut Arc::make_mut(policy).status),
            _ => None,
        }
    }

    /// Gives the object the name that was made from `generateName`, before it is proposed.
    pub fn set_name(&mut self, name: String) {
        self.meta_mut().name = name;
        self.fill_defaults();
    }

    /// JSON as the API emits it, labelled with one of the kind's served versions.
    pub fn encode(&self, version: &str) -> Value {
        let info = self.kind().info();
        let mut json = for_each_variant!(self, inner => serde_json::to_value(inner)).unwrap_or_default();
        if let Value::Object(fields) = &mut json {
            fields.shift_insert(0, "kind".to_owned(), Value::from(info.name));
            fields.shift_insert(0, "apiVersion".to_owned(), Value::from(info.api_version_as(version)));
        }
        json
    }

    /// Gives the unset fields that are stored with a default their value.
    pub fn fill_defaults(&mut self) {
        for_each_variant!(self, inner => Arc::make_mut(inner).fill_defaults());
    }

    pub(crate) fn check(&self, version: &str, errors: &mut FieldErrors) {
        for_each_variant!(self, inner => {
            meta::rules::check(&inner.metadata, self.kind().info(), names_of(&**inner), errors);
            inner.check(version, errors);
        });
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        for_each_variant!(self, inner => inner.warnings())
    }

    pub(crate) fn check_status(&self, errors: &mut FieldErrors) {
        for_each_variant!(self, inner => inner.check_status(errors));
    }
}

/// Checks that an update changes neither name, namespace nor any immutable field.
pub fn validate_update(old: &Object, new: &Object) -> Vec<Cause> {
    let mut errors = FieldErrors::default();
    for (field, before, after) in [
        ("metadata.name", &old.meta().name, &new.meta().name),
        ("metadata.namespace", &old.meta().namespace, &new.meta().namespace),
    ] {
        if before != after {
            errors.invalid_text(field, after, IMMUTABLE);
        }
    }
    for_each_pair!(
        (old, new),
        (old, new) => new.check_update(old, &mut errors),
        else errors.invalid_text("kind", new.kind().info().name, IMMUTABLE)
    );
    errors.into_causes()
}

/// Whether two objects are equal apart from `metadata` and `status`. Any other change increments `metadata.generation`.
pub fn spec_equal(one: &Object, other: &Object) -> bool {
    for_each_pair!((one, other), (one, other) => one.spec_eq(other), else false)
}

fn names_of<T: Rules>(_: &T) -> NameRule {
    T::NAMES
}

/// The minimum key, as the lower bound for range queries.
impl Default for ObjectKey {
    fn default() -> ObjectKey {
        ObjectKey {
            kind: Kind::all().next().unwrap_or(Kind::Namespace),
            namespace: String::new(),
            name: String::new(),
        }
    }
}

/// Displays as `TCPRoute default/postgres`.
impl std::fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ", self.kind.info().name)?;
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}
