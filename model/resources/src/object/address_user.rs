//! Conversions between object keys and the users of a floating address.

use super::ObjectKey;
use crate::kind::Kind;
use crate::resource::{AddressUser, AddressUserKind};

impl AddressUser {
    /// The object as the user of an address, which `is_source` for NAT.
    pub fn of(key: &ObjectKey, is_source: bool) -> AddressUser {
        AddressUser {
            kind: match key.kind {
                Kind::Service => AddressUserKind::Service,
                Kind::IpAddressPool if is_source => AddressUserKind::Nat,
                Kind::IpAddressPool => AddressUserKind::Api,
                _ => AddressUserKind::Gateway,
            },
            namespace: key.namespace.clone(),
            name: key.name.clone(),
        }
    }

    /// The Gateway, Service or IPAddressPool.
    pub fn key(&self) -> ObjectKey {
        let kind = match self.kind {
            AddressUserKind::Gateway => Kind::Gateway,
            AddressUserKind::Service => Kind::Service,
            AddressUserKind::Api | AddressUserKind::Nat => Kind::IpAddressPool,
        };
        ObjectKey {
            kind,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}
