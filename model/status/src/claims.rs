//! Computes the socket claims of Gateways and ListenerSets.

use guideway_plan::node::SocketKey;

use crate::addresses::bind_addresses;
use crate::host::HostKey;
use crate::index::{Claim, ClaimScope, Claims};
use crate::listener::{rivals, shape};
use crate::owner::Owner;
use crate::view::StateView;

/// One claim per address for each servable listener within the listener limit. A listener without a certificate claims
/// too, so that its hostnames do not fall to another owner's wildcard.
pub fn claims(state: &dyn StateView, owner: &Owner<'_>) -> Claims {
    let mut claims = Claims::new();
    if owner.rejection(state).is_some() {
        return claims;
    }
    let addresses = bind_addresses(state, owner.gateway);
    let rank = owner.rank();
    let listeners = owner.listeners_with_slots(state);
    for listener in listeners {
        let shape = shape(state, listener);
        let Some(protocol) = shape.transport() else { continue };
        if shape.kinds.is_empty() || !rivals(listeners, listener).is_empty() {
            continue;
        }
        let scope = if shape.is_by_name() {
            ClaimScope::Name(HostKey::of(listener.hostname.as_deref()))
        } else {
            ClaimScope::Port
        };
        for address in &addresses {
            let socket = SocketKey {
                protocol,
                address: *address,
                port: listener.port,
            };
            let claim = Claim {
                rank: rank.clone(),
                listener: listener.name.clone(),
                scope: scope.clone(),
            };
            claims.insert((socket, claim));
        }
    }
    claims
}
