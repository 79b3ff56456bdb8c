//! Computes the socket claims of Gateways and ListenerSets.

use guideway_plan::node::{Protocol, SocketKey};
use guideway_resources::level;
use guideway_resources::resource::Listener;
use serde_json::json;

use crate::addresses::bind_addresses;
use crate::client_traffic::policies;
use crate::host::HostKey;
use crate::index::{Claim, ClaimScope, Claims, Preread};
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
        let preread = match protocol {
            Protocol::Tcp if state.level() >= level::SHARED_SITES => preread(state, owner, listener),
            Protocol::Tcp | Protocol::Udp => Preread::default(),
        };
        let scope = if shape.is_by_name() || preread.is_http {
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
                preread: preread.clone(),
            };
            claims.insert((socket, claim));
        }
    }
    claims
}

/// How the connections of a listener are read until their name is known. A TCP listener that redirects reads HTTP too.
fn preread(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Preread {
    let mut preread = Preread {
        is_http: listener.is_http(),
        ..Preread::default()
    };
    let Some(policy) = policies(state, owner, &listener.name).merged() else {
        return preread;
    };
    let (spec, is_tls) = (&policy.spec, listener.protocol == "TLS");
    preread.is_http |= !is_tls && spec.redirect_to_https == Some(true) && spec.port_range.is_none();
    if !is_tls && !preread.is_http {
        return preread;
    }
    let accept_limits = Some(&spec.connection.accept_limits).filter(|limits| !limits.is_empty());
    let settings = [
        ("proxyProtocol", json!(spec.proxy_protocol)),
        ("connection.acceptLimits", json!(accept_limits)),
        ("tls.startTLS", json!(spec.tls.start_tls.filter(|_| is_tls))),
    ];
    let settings = settings.into_iter().filter(|(_, value)| !value.is_null());
    preread.settings = settings.map(|(path, value)| (path, value.to_string())).collect();
    preread.takes_plaintext = is_tls && spec.tls.plaintext_hostname.is_some();
    preread
}
