//! Which listeners ask for kernel forwarding, and which settings rule it out. Pure.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_plan::node::{BindAddress, Protocol};
use guideway_plan::plan::{
    AffinityKind, Algorithm, ClientSettings, EndpointPhase, Entry, KernelRefusals, Listener, ListenerService, Pool,
    Route, TlsHandling, TlsListener, Upstream,
};
use guideway_plan::values::{ForwardingMode, PortRange};

use crate::tables::MAX_ENDPOINTS;

/// The endpoints that have the settings of their backendRef; those that only older tables name may not.
fn endpoints(pool: &Pool) -> impl Iterator<Item = (SocketAddr, &Upstream)> {
    pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint {
            address,
            upstream,
            standing,
            ..
        } if *standing != EndpointPhase::Leaving => Some((*address, &**upstream)),
        Entry::Endpoint { .. } | Entry::Reject { .. } => None,
    })
}

/// The mode that a route asks for. Without endpoints it is proxied, and the proxy refuses its sessions.
pub fn mode(route: &Route) -> ForwardingMode {
    let modes = endpoints(&route.pool).map(|(_, upstream)| upstream.settings.forwarding);
    let forwarded = modes.filter(|mode| *mode != ForwardingMode::Proxy);
    forwarded
        .min_by_key(|mode| *mode == ForwardingMode::Auto)
        .unwrap_or_default()
}

/// Whether any endpoint of a route sees the client's address through NAT or the proxy.
pub fn preserves_client_address(route: &Route) -> bool {
    endpoints(&route.pool).any(|(_, upstream)| upstream.settings.preserves_client_address)
}

/// Why a route of this listener cannot have the mode that it asks for, with the remedy.
pub fn obstacle(listener: &Listener, route: &Route) -> Option<String> {
    let mode = mode(route);
    if mode == ForwardingMode::Proxy {
        return None;
    }
    match &listener.service {
        ListenerService::Opaque(opaque) => obstacle_on(listener, (&opaque.settings, None), route),
        ListenerService::Tls(port) => {
            let is_attached = |tls: &&TlsListener| tls.routes.iter().any(|(_, other)| other.pool.id == route.pool.id);
            let mut attached = port.listeners.iter().filter(is_attached);
            attached.find_map(|tls| obstacle_on(listener, (&tls.settings, Some(&tls.handling)), route))
        }
    }
}

/// The route of a listener whose every session the kernel can forward from its first packet.
pub fn route_without_proxy(listener: &Listener) -> Option<&Route> {
    let ListenerService::Opaque(opaque) = &listener.service else {
        return None;
    };
    let route = opaque
        .route
        .as_ref()
        .filter(|route| mode(route) != ForwardingMode::Proxy)?;
    let front = (&*opaque.settings, None);
    (!starts_in_proxy(listener, front, route) && obstacle_on(listener, front, route).is_none()).then_some(route)
}

/// A listener's settings, and how it handles TLS if it is a TLS listener.
pub(crate) type Front<'a> = (&'a ClientSettings, Option<&'a TlsHandling>);

/// Whether a route's connections begin in the proxy, which hands them over once it has read the ClientHello, passed the PROXY header, or
/// learned the QUIC connection IDs.
pub(crate) fn starts_in_proxy(listener: &Listener, (settings, tls): Front<'_>, route: &Route) -> bool {
    let sends_header = endpoints(&route.pool).any(|(_, upstream)| upstream.settings.proxy.is_some());
    match listener.socket.protocol {
        Protocol::Tcp => tls.is_some() || settings.proxy.is_some() || sends_header,
        Protocol::Udp => tls.is_some() || route.pool.quic.is_some(),
    }
}

/// [`obstacle`] on one of the listeners of a port, for a route that does not ask for the proxy.
pub(crate) fn obstacle_on(listener: &Listener, front @ (settings, tls): Front<'_>, route: &Route) -> Option<String> {
    let (mode, starts_in_proxy) = (mode(route), starts_in_proxy(listener, front, route));
    if matches!(tls, Some(TlsHandling::Terminate { .. })) {
        return Some("TLS termination needs the proxy; use tls.mode Passthrough".to_owned());
    }
    let setting = match (listener.socket.protocol, tls) {
        (Protocol::Udp, _) => "QUIC routing",
        (Protocol::Tcp, Some(TlsHandling::PlainHttp)) => "routing by Host",
        (Protocol::Tcp, Some(_)) => "a TLS listener",
        (Protocol::Tcp, None) => "proxyProtocol",
    };
    if starts_in_proxy && mode == ForwardingMode::DirectReturn {
        return Some(format!("{setting} does not work with DirectReturn; use NAT"));
    }
    if starts_in_proxy && listener.ports().len() > PortRange::MAX_PROXIED {
        let most = PortRange::MAX_PROXIED;
        return Some(format!(
            "{setting} needs a socket for each port; use at most {most} ports"
        ));
    }
    if !matches!(listener.socket.address, BindAddress::Exactly(address) if !address.is_loopback() && !address.is_unspecified())
    {
        return Some("the Gateway has no address of its own; give it one from an IPAddressPool".to_owned());
    }
    let pool = &route.pool;
    let modes: BTreeSet<ForwardingMode> = endpoints(pool)
        .map(|(_, upstream)| upstream.settings.forwarding)
        .collect();
    if modes.len() > 1 {
        return Some("the backendRefs have different forwarding modes; target the route with the policy".to_owned());
    }
    if preserves_client_address(route)
        && endpoints(pool).any(|(_, upstream)| !upstream.settings.preserves_client_address)
    {
        return Some("only some backendRefs have preserveClientAddress; target the route with the policy".to_owned());
    }
    if pool.entries.len() > MAX_ENDPOINTS {
        return Some(format!("the route has more than {MAX_ENDPOINTS} endpoints; split it"));
    }
    if mode == ForwardingMode::Auto && !starts_in_proxy && has_dual_stack_affinity(pool) {
        return Some("client-IP affinity with IPv4 and IPv6 endpoints would be lost at a change of mode; set forwarding.mode to NAT".to_owned());
    }
    if !starts_in_proxy && has_mixed_scopes(pool) {
        return Some("circuitBreaker and LeastConnections share one count; give them the same scope".to_owned());
    }
    let is_tcp = listener.socket.protocol == Protocol::Tcp;
    let setting = (pool.balancing.per_datagram.then_some("per-datagram balancing"))
        .or_else(|| (is_tcp && pool.overflows()).then_some("standby.overflow"))
        .or_else(|| accept_setting(settings).filter(|_| is_tcp && !starts_in_proxy))
        .or_else(|| endpoints(pool).find_map(|(_, upstream)| endpoint_setting(upstream, mode, is_tcp)))
        .map(str::to_owned)
        .or_else(|| refused(settings.refusals, "ClientTrafficPolicy", mode, is_tcp))
        .or_else(|| {
            let mut refusals = endpoints(pool).map(|(_, upstream)| upstream.settings.refusals);
            refusals.find_map(|refusals| refused(refusals, "BackendTrafficPolicy", mode, is_tcp))
        });
    if let Some(setting) = setting {
        return Some(format!("{setting} needs the proxy; remove it"));
    }
    let keeps_port = mode == ForwardingMode::DirectReturn && listener.port_range().is_none();
    let (endpoint, _) = endpoints(pool).find(|(endpoint, _)| keeps_port && endpoint.port() != listener.socket.port)?;
    let port = listener.socket.port;
    Some(format!(
        "DirectReturn cannot change the port, and endpoint {endpoint} is not on the listener's port {port}; use that port, or NAT"
    ))
}

/// The program has one count for each endpoint.
fn has_mixed_scopes(pool: &Pool) -> bool {
    let mut limited = endpoints(pool).filter(|(_, upstream)| upstream.settings.max_connections.is_some());
    pool.balancing.algorithm == Algorithm::LeastConnections
        && limited.any(|(_, upstream)| upstream.settings.max_connections_scope != pool.balancing.scope)
}

/// The proxy may keep a client on an endpoint of the other address family, where NAT cannot follow.
fn has_dual_stack_affinity(pool: &Pool) -> bool {
    let has_family = |is_ipv4: bool| endpoints(pool).any(|(endpoint, _)| endpoint.is_ipv4() == is_ipv4);
    pool.affinity.kind != AffinityKind::FiveTuple && has_family(true) && has_family(false)
}

/// The program has one limit for each listener, and refuses clients above a rate.
fn accept_setting(settings: &ClientSettings) -> Option<&'static str> {
    let limits = &settings.accept_limits;
    first_set([
        (
            limits.iter().any(|limit| limit.connections_per_second.is_some()),
            "connectionsPerSecond in acceptLimits",
        ),
        (
            !limits.is_empty() && settings.guard.connections.is_some(),
            "connectionLimit.value beside acceptLimits",
        ),
    ])
}

/// The setting of a policy that its row in the table of fields rules out.
fn refused(refusals: KernelRefusals, policy: &str, mode: ForwardingMode, is_tcp: bool) -> Option<String> {
    let (always, with_direct_return) = match is_tcp {
        true => (refusals.tcp, refusals.direct_return_tcp),
        false => (refusals.udp, refusals.direct_return_udp),
    };
    match (always, with_direct_return) {
        (Some(path), _) => Some(format!("{path} of the {policy}")),
        (None, Some(path)) if mode == ForwardingMode::DirectReturn => Some(format!("with DirectReturn, {path}")),
        (None, _) => None,
    }
}

fn endpoint_setting(upstream: &Upstream, mode: ForwardingMode, is_tcp: bool) -> Option<&'static str> {
    let has_passive_check = upstream.passive.as_ref().is_some_and(|passive| !passive.is_implicit);
    first_set([
        (upstream.tls.is_some(), "the BackendTLSPolicy"),
        (
            !is_tcp && mode == ForwardingMode::DirectReturn && has_passive_check,
            "with DirectReturn, a passive health check of UDP",
        ),
    ])
}

fn first_set<const N: usize>(settings: [(bool, &'static str); N]) -> Option<&'static str> {
    settings.into_iter().find(|(is_set, _)| *is_set).map(|(_, name)| name)
}
