//! The namespaced name of an object, without its kind.

use crate::kind::Kind;
use crate::meta::ObjectMeta;
use crate::object::ObjectKey;

/// Namespace and name, where the kind is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

impl Name {
    /// Copies both parts.
    pub fn new(namespace: &str, name: &str) -> Name {
        Name {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The name in an object's metadata.
    pub fn of(meta: &ObjectMeta) -> Name {
        Name::new(&meta.namespace, &meta.name)
    }

    /// Adds a kind.
    pub fn key(&self, kind: Kind) -> ObjectKey {
        ObjectKey {
            kind,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }

    /// Drops the kind from a key.
    pub fn of_key(key: &ObjectKey) -> Name {
        Name::new(&key.namespace, &key.name)
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl crate::resource::Ban {
    /// The Gateways that it names.
    pub fn gateways(&self) -> impl Iterator<Item = ObjectKey> {
        let named = self.spec.gateways.iter();
        named.map(|gateway| Name::new(&gateway.namespace, &gateway.name).key(Kind::Gateway))
    }
}
