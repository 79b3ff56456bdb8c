//! The keys of a Rebalance and of its route.

use super::ObjectKey;
use crate::kind::Kind;
use crate::resource::Rebalance;

impl Rebalance {
    /// Its own key.
    pub fn key(&self) -> ObjectKey {
        ObjectKey {
            kind: Kind::Rebalance,
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
        }
    }

    /// The key of its route.
    pub fn route(&self) -> ObjectKey {
        ObjectKey {
            kind: self.spec.target_ref.kind.kind(),
            namespace: self.metadata.namespace.clone(),
            name: self.spec.target_ref.name.clone(),
        }
    }
}
