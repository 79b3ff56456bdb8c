//! Index keys and precedence orders.

use std::collections::BTreeMap;

use guideway_resources::kind::Kind;
use guideway_resources::meta::ObjectMeta;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::Gateway;

use crate::host::HostKey;

/// Gateway API precedence among objects of one kind: by age, then by namespace and name. The lowest wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    created_seconds: u64,
    /// The object; breaks ties in age.
    pub key: ObjectKey,
}

impl Precedence {
    /// The precedence of an object with this metadata.
    pub fn of(kind: Kind, meta: &ObjectMeta) -> Precedence {
        Precedence {
            created_seconds: created_seconds(meta),
            key: Name::of(meta).key(kind),
        }
    }

    /// The precedence of an object.
    pub fn of_object(object: &Object) -> Precedence {
        Precedence::of(object.kind(), object.meta())
    }
}

/// Precedence among Gateways and ListenerSets that claim the same socket. The lowest wins.
///
/// A Gateway precedes its ListenerSets, which are ordered by age (GEP-1713). Across Gateways the older wins, and a
/// ListenerSet's age counts from when both it and its Gateway existed. So creating a ListenerSet cannot take a port
/// from another running Gateway. From cluster level 7, a claim that conflicts with another Gateway is held back before
/// it is ranked; see `state::incumbents`.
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

/// A listener's claim on a socket group, or on a hostname on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// The owner's precedence.
    pub rank: Rank,
    /// The listener's name.
    pub listener: String,
    /// The whole port, or one hostname on it.
    pub scope: ClaimScope,
    /// How a port that is shared by name must read its connections until it has the name.
    pub preread: Preread,
}

/// The part of a listener's configuration that applies before the name is known, and so belongs to the whole port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preread {
    /// Whether the name comes from an HTTP request, and not from a ClientHello.
    pub is_http: bool,
    /// Whether the listener takes the clients that send no ClientHello, which only one can.
    pub takes_plaintext: bool,
    /// The JSON of each such setting of its ClientTrafficPolicies, by path.
    pub settings: BTreeMap<&'static str, String>,
}

impl Preread {
    /// The path of a setting that keeps two listeners from sharing a port.
    pub fn disagreement(&self, other: &Preread) -> Option<&'static str> {
        let mut paths = self.settings.keys().chain(other.settings.keys()).copied();
        let differing = paths.find(|path| self.settings.get(path) != other.settings.get(path));
        differing.or((self.takes_plaintext && other.takes_plaintext).then_some("tls.plaintextHostname"))
    }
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

/// The scope of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimScope {
    /// The whole port: protocols TCP and UDP.
    #[default]
    Port,
    /// The connections for a host name: protocols TLS, QUIC and HTTP. A redirect claims any name.
    Name(HostKey),
}
