//! The names by which the index finds things, and their precedence.

use guideway_resources::kind::Kind;
use guideway_resources::meta::ObjectMeta;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::Gateway;

use crate::host::HostKey;

/// Precedence of the Gateway API among objects of one kind: the older first, then by namespace and name. The least goes
/// first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seniority {
    created_seconds: u64,
    /// The object; breaks ties in age.
    pub key: ObjectKey,
}

impl Seniority {
    /// The seniority of an object with this metadata.
    pub fn of(kind: Kind, meta: &ObjectMeta) -> Seniority {
        Seniority {
            created_seconds: created_seconds(meta),
            key: Name::of(meta).key(kind),
        }
    }

    /// The seniority of an object.
    pub fn of_object(object: &Object) -> Seniority {
        Seniority::of(object.kind(), object.meta())
    }
}

/// Precedence among Gateways and ListenerSets that want the same socket; the least goes first.
///
/// A Gateway goes before its ListenerSets, and those by age (GEP-1713). Between different Gateways it is age that counts:
/// of a ListenerSet, the time since when both it and its Gateway have been there. So no one who may create a
/// ListenerSet can take a port from another Gateway that is running. From cluster level 7 on, a claim that would take anything from
/// another Gateway is held back before it is ranked; see `state::incumbents`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    since_seconds: u64,
    is_set: bool,
    created_seconds: u64,
    /// The Gateway or ListenerSet.
    pub owner: ObjectKey,
    /// The owner itself, or its parent.
    pub gateway: Name,
}

impl Rank {
    pub(crate) fn of_gateway(gateway: &Gateway) -> Rank {
        let created = created_seconds(&gateway.metadata);
        Rank {
            since_seconds: created,
            is_set: false,
            created_seconds: created,
            owner: Name::of(&gateway.metadata).key(Kind::Gateway),
            gateway: Name::of(&gateway.metadata),
        }
    }

    pub(crate) fn of_set(set: &ObjectMeta, gateway: &Gateway) -> Rank {
        let created = created_seconds(set);
        Rank {
            since_seconds: created.max(created_seconds(&gateway.metadata)),
            is_set: true,
            created_seconds: created,
            owner: Name::of(set).key(Kind::ListenerSet),
            gateway: Name::of(&gateway.metadata),
        }
    }
}

fn created_seconds(meta: &ObjectMeta) -> u64 {
    let created = meta.creation_timestamp.unwrap_or_default().unix_seconds;
    u64::try_from(created).unwrap_or(0)
}

/// A listener of a Gateway or ListenerSet, as routes see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttachPoint {
    /// The Gateway or ListenerSet.
    pub owner: ObjectKey,
    /// The listener's name.
    pub listener: String,
}

/// A listener that wants a socket group, or a host name on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// The owner's precedence.
    pub rank: Rank,
    /// The listener's name.
    pub listener: String,
    /// The whole port, or one hostname on it.
    pub takes: Takes,
}

impl Claim {
    /// The claiming listener.
    pub fn point(&self) -> AttachPoint {
        AttachPoint {
            owner: self.rank.owner.clone(),
            listener: self.listener.clone(),
        }
    }
}

/// How much of a socket group a listener wants.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Takes {
    /// All of it: protocols TCP and UDP.
    #[default]
    Port,
    /// The connections for a host name: protocol TLS.
    Name(HostKey),
}
