//! The dependency index. It is derived from the objects, so snapshots omit it, and changing an object updates only that
//! object's entries.

mod certified;
mod links;
mod merged;
mod name;
mod reserved;
mod sockets;
mod usage;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::node::SocketKey;
use guideway_resources::meta::UnixMillis;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use imbl::{OrdMap, OrdSet};

use crate::edges::Edges;
use crate::host::HostKey;

pub use self::certified::Certified;
pub(crate) use self::certified::CertifiedName;
pub(crate) use self::links::secret_name;
pub use self::links::{backend_key, parent_key, parent_of_set, target_key};
pub use self::merged::MergedSet;
pub(crate) use self::name::Rank;
pub use self::name::{AttachPoint, Claim, ClaimScope, Precedence, Preread};
pub use self::reserved::{Allocations, HeldBack, PortRanges, Rejection, Verdicts};
pub(crate) use self::sockets::Conflict;
pub use self::sockets::Holder;
pub(crate) use self::usage::Usage;

/// The sockets that one Gateway or ListenerSet claims, each with its listener.
pub type Claims = BTreeSet<(SocketKey, Claim)>;

/// The listeners that one route is attached to, each with a host name that it carries there.
pub type Points = BTreeSet<(AttachPoint, HostKey)>;

/// A Drain's effect on an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DrainEffect {
    /// The Drain; the oldest sorts first.
    pub drain: Precedence,
    /// Whether UDP flows leave with their next datagram.
    pub rebalances_flows: bool,
    /// Whether the Drain is closing sessions or complete, so that flows may no longer fail over to the endpoint.
    pub closes: bool,
    /// Whether clients with affinity for the endpoint still open sessions there.
    pub keeps_clients: bool,
    /// The only namespace whose routes it affects, if there is one.
    pub namespace: Option<String>,
}

/// Where one route is attached.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Attachments {
    precedence: Precedence,
    points: Arc<Points>,
}

/// Dependencies between objects, socket claims and route attachments. References are indexed even if their target does
/// not exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Index {
    /// Gateways by class name.
    pub gateways_of_class: Edges<String, Name>,
    /// ListenerSets by parent Gateway.
    pub sets_of_gateway: Edges<Name, Name>,
    /// Gateways and ListenerSets by the ports of their listeners.
    pub owners_of_port: Edges<u16, ObjectKey>,
    /// Routes by parent Gateway or ListenerSet.
    pub routes_of_parent: Edges<ObjectKey, ObjectKey>,
    /// Routes by referenced Service or Backend.
    pub routes_of_backend: Edges<ObjectKey, ObjectKey>,
    /// EndpointSlices by Service.
    pub slices_of_service: Edges<Name, Name>,
    /// Backends by lower-case DNS name, or by the lookup key of an SRV name.
    pub backends_of_hostname: Edges<String, Name>,
    /// ExternalName Services by lower-case DNS name. They are resolved from level 8 on.
    pub services_of_hostname: Edges<String, Name>,
    /// Gateways, ListenerSets and policies, by the Secret or ConfigMap that they take certificates from.
    pub users_of_certificate: Edges<ObjectKey, ObjectKey>,
    /// Objects with a cross-namespace reference, by target namespace. A ReferenceGrant there may affect them.
    pub referrers_of_namespace: Edges<String, ObjectKey>,
    /// Policies by target, in order of precedence within each kind.
    pub policies_of_target: Edges<ObjectKey, Precedence>,
    /// EndpointSlices and Backends by endpoint address.
    pub holders_of_ip: Edges<IpAddr, ObjectKey>,
    /// The Backends with an endpoint that has this `server` name or host name, in lower case.
    pub holders_of_server: Edges<String, ObjectKey>,
    /// Lower-case DNS names by resolved address.
    pub names_of_ip: Edges<IpAddr, String>,
    /// Drains of an endpoint, by its address.
    pub drains_of_ip: Edges<IpAddr, Precedence>,
    /// Drains by target Backend.
    pub drains_of_backend: Edges<Name, Precedence>,
    /// Drains by target node name, oldest first.
    pub drains_of_node: Edges<String, Precedence>,
    /// Drain timers: pending deadlines and estimated completion times.
    pub drains_due: Edges<UnixMillis, ObjectKey>,
    /// Backends with `singleWriter`.
    pub single_writers: Edges<(), ObjectKey>,
    /// Those of them whose writer has a timer.
    pub writers_due: Edges<UnixMillis, ObjectKey>,
    /// Drains by endpoint, oldest first.
    pub drained: Edges<SocketAddr, DrainEffect>,
    /// The endpoints of each Drain.
    pub drained_by: OrdMap<ObjectKey, (DrainEffect, Arc<BTreeSet<SocketAddr>>)>,
    /// Floating addresses and their users.
    pub allocations: Allocations,
    /// The stored set of listeners that are held back, by Gateway or ListenerSet.
    pub held_back_of: OrdMap<ObjectKey, BTreeSet<HeldBack>>,
    /// Port ranges, and which of them are in force.
    pub port_ranges: PortRanges,
    /// Quota usage per namespace.
    pub usage: Usage,
    /// The Gateways and ListenerSets that this controller manages.
    pub ours: OrdSet<ObjectKey>,
    /// ListenerSets that their Gateway allows, whether accepted or not.
    merged_sets: OrdMap<ObjectKey, (Name, MergedSet)>,
    /// Allowed ListenerSets by Gateway, in merge order.
    merged_of_gateway: Edges<Name, MergedSet>,
    /// Listener slot allocation of each Gateway that has ListenerSets.
    slots: OrdMap<Name, merged::ListenerSlots>,
    /// Accepted ListenerSets, each with its Gateway.
    accepted_sets: OrdMap<Name, Name>,
    accepted_count: OrdMap<Name, i32>,
    /// Listener claims by socket group.
    pub claims: Edges<SocketKey, Claim>,
    /// TLS listener claims by socket group and hostname.
    pub names: Edges<(SocketKey, HostKey), Claim>,
    claims_of: OrdMap<ObjectKey, Arc<Claims>>,
    /// Terminate listeners by certificate DNS name.
    certified: Edges<CertifiedName, Claim>,
    certified_of: OrdMap<ObjectKey, Arc<Certified>>,
    /// Accepted routes by listener and hostname (the catch-all for non-TLS listeners). The first gets the traffic.
    pub carried: Edges<(AttachPoint, HostKey), Precedence>,
    attached_count: OrdMap<AttachPoint, i32>,
    attachments_of: OrdMap<ObjectKey, Attachments>,
}

impl Index {
    /// The sockets that a Gateway or ListenerSet claims.
    pub fn claims_of(&self, owner: &ObjectKey) -> Arc<Claims> {
        self.claims_of.get(owner).cloned().unwrap_or_default()
    }

    /// Replaces the sockets that a Gateway or ListenerSet claims.
    pub fn set_claims(&mut self, owner: &ObjectKey, claims: Claims) {
        for (socket, claim) in self.claims_of(owner).difference(&claims) {
            self.claims.remove(*socket, claim.clone());
            if let ClaimScope::Name(name) = &claim.scope {
                self.names.remove((*socket, name.clone()), claim.clone());
            }
        }
        for (socket, claim) in &claims {
            self.claims.insert(*socket, claim.clone());
            if let ClaimScope::Name(name) = &claim.scope {
                self.names.insert((*socket, name.clone()), claim.clone());
            }
        }
        if claims.is_empty() {
            self.claims_of.remove(owner);
        } else {
            self.claims_of.insert(owner.clone(), Arc::new(claims));
        }
    }

    /// Replaces a Drain's endpoints; `None` for a deleted Drain.
    pub fn set_drained(&mut self, drain: &ObjectKey, drained: Option<(DrainEffect, BTreeSet<SocketAddr>)>) {
        let before = self.drained_by.get(drain);
        let is_same = match (before, &drained) {
            (Some((before, old)), Some((drain_effect, new))) => before == drain_effect && **old == *new,
            _ => false,
        };
        if is_same {
            return;
        }
        if let Some((drain_effect, addresses)) = self.drained_by.remove(drain) {
            for address in addresses.iter() {
                self.drained.remove(*address, drain_effect.clone());
            }
        }
        let Some((drain_effect, addresses)) = drained.filter(|(_, addresses)| !addresses.is_empty()) else {
            return;
        };
        for address in &addresses {
            self.drained.insert(*address, drain_effect.clone());
        }
        self.drained_by
            .insert(drain.clone(), (drain_effect, Arc::new(addresses)));
    }

    /// How many accepted ListenerSets a Gateway has.
    pub(crate) fn accepted_sets(&self, gateway: &Name) -> i32 {
        self.accepted_count.get(gateway).copied().unwrap_or(0)
    }

    /// Records by which Gateway a ListenerSet is accepted, if by any. Returns the Gateways whose count has changed.
    pub fn set_accepted(&mut self, set: &Name, gateway: Option<Name>) -> Vec<Name> {
        let before = match &gateway {
            Some(gateway) => self.accepted_sets.insert(set.clone(), gateway.clone()),
            None => self.accepted_sets.remove(set),
        };
        if before == gateway {
            return Vec::new();
        }
        let mut changed = Vec::new();
        for (gateway, by) in [(before, -1), (gateway, 1)] {
            let Some(gateway) = gateway else { continue };
            let count = self.accepted_sets(&gateway).saturating_add(by);
            if count == 0 {
                self.accepted_count.remove(&gateway);
            } else {
                self.accepted_count.insert(gateway.clone(), count);
            }
            changed.push(gateway);
        }
        changed
    }

    /// How many accepted routes are attached to a listener.
    pub(crate) fn attached_count(&self, point: &AttachPoint) -> i32 {
        self.attached_count.get(point).copied().unwrap_or(0)
    }

    /// The listeners that a route is attached to.
    pub fn attachments_of(&self, route: &ObjectKey) -> Arc<Points> {
        self.attachments_of
            .get(route)
            .map(|attachments| Arc::clone(&attachments.points))
            .unwrap_or_default()
    }

    /// Replaces the listeners that a route is attached to; `None` for a route that is gone.
    pub fn set_attachments(&mut self, route: &ObjectKey, precedence: Option<Precedence>, points: Points) {
        if let Some(old) = self.attachments_of.remove(route) {
            for point in old.points.iter() {
                self.carried.remove(point.clone(), old.precedence.clone());
            }
            self.count(&old.points, -1);
        }
        let Some(precedence) = precedence.filter(|_| !points.is_empty()) else {
            return;
        };
        for point in &points {
            self.carried.insert(point.clone(), precedence.clone());
        }
        self.count(&points, 1);
        let attachments = Attachments {
            precedence,
            points: Arc::new(points),
        };
        self.attachments_of.insert(route.clone(), attachments);
    }

    /// A route counts once on a listener, however many host names it has there.
    fn count(&mut self, points: &Points, by: i32) {
        let listeners: BTreeSet<&AttachPoint> = points.iter().map(|(point, _)| point).collect();
        for point in listeners {
            let count = self.attached_count(point).saturating_add(by);
            if count == 0 {
                self.attached_count.remove(point);
            } else {
                self.attached_count.insert(point.clone(), count);
            }
        }
    }
}
