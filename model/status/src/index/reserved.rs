//! Indexes of allocated addresses, reserved port ranges and listeners that wait for a port.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::node::SocketKey;
use guideway_resources::kind::Kind;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::settings::PortRange;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::{AttachPoint, Claim};

/// The part of the index that is about floating addresses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocations {
    /// Every allocated address.
    pub all: OrdSet<IpAddr>,
    /// Each Gateway, Service or pool with each of its addresses.
    pub of_user: OrdSet<(ObjectKey, IpAddr)>,
    /// Each address with the Gateways of the sites and redirects that have it.
    pub sites: OrdSet<(IpAddr, ObjectKey)>,
    /// Users that lack an address or a generated object, and are retried when one may have become available.
    pub waiting: OrdSet<ObjectKey>,
}

/// A listener that waits for another Gateway to release a port or hostname. Ordered by port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldBack {
    /// The contested port.
    pub port: u16,
    /// The Gateway or ListenerSet.
    pub owner: ObjectKey,
    /// The listener's name.
    pub listener: String,
}

impl HeldBack {
    /// The entry for a blocked claim.
    pub fn of(socket: &SocketKey, claim: &Claim) -> HeldBack {
        HeldBack {
            port: socket.port,
            owner: claim.rank.owner.clone(),
            listener: claim.listener.clone(),
        }
    }
}

/// Reason and message of the policy's `Accepted` condition.
pub type Rejection = (&'static str, String);

/// By listener: the range that is in force, or why it is not.
pub type Verdicts = Arc<BTreeMap<AttachPoint, Result<PortRange, Rejection>>>;

/// The index of port ranges.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PortRanges {
    /// ClientTrafficPolicies with `spec.portRange`.
    pub policies: OrdSet<ObjectKey>,
    /// Each listener's range, or why it is not in force.
    pub verdicts: Verdicts,
}

impl PortRanges {
    /// Whether some policy asks for a range, or did before the present command.
    pub fn is_used(&self) -> bool {
        !self.policies.is_empty() || !self.verdicts.is_empty()
    }

    /// Indexes a changed object. Returns whether it can affect a range.
    pub fn relink(&mut self, key: &ObjectKey, now: Option<&Object>) -> bool {
        if matches!(now, Some(Object::ClientTrafficPolicy(policy)) if policy.spec.port_range.is_some()) {
            self.policies.insert(key.clone());
        } else if key.kind == Kind::ClientTrafficPolicy {
            self.policies.remove(key);
        }
        !matches!(
            key.kind,
            Kind::EndpointSlice
                | Kind::Endpoints
                | Kind::Drain
                | Kind::Secret
                | Kind::ConfigMap
                | Kind::ApiToken
                | Kind::OidcProvider
                | Kind::AcmeIssuer
                | Kind::AcmeCertificate
                | Kind::Ban
                | Kind::Rebalance
                | Kind::ExposedService
        )
    }
}
