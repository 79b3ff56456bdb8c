//! The condition `guideway.dev/SurvivesNodeLoss`: the forwarding mode that is in force for a route, and why.

use guideway_plan::diagnosis::{Cause, Subject};
use guideway_plan::plan::ListenerName;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::resource::{AnyRoute, Listener};
use guideway_resources::settings::ForwardingMode;

use crate::attach::Attachment;
use crate::backend_traffic;
use crate::condition::{Derived, PROXIED_CONNECTIONS, SURVIVES_NODE_LOSS};
use crate::host::HostKey;
use crate::listener::terminates;
use crate::owner::Owner;
use crate::view::StateView;

/// The condition of a route for one parent, and `ProxiedConnections` if that applies.
pub(crate) fn of_route(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    attachment: &Attachment<'_>,
) -> Vec<Derived> {
    let mut proxied = 0;
    let mut conditions = Vec::from_iter(survival(state, route, owner, attachment, &mut proxied));
    if state.level() >= level::PENDING_DETAILS && conditions.iter().any(Derived::is_true) {
        let message = describe_proxied(proxied);
        conditions.extend(message.map(|message| Derived::holds(PROXIED_CONNECTIONS, "Open", message)));
    }
    conditions
}

/// Adds the connections that are left in the proxies to `proxied`.
fn survival(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    owner: &Owner<'_>,
    attachment: &Attachment<'_>,
    proxied: &mut u64,
) -> Option<Derived> {
    let (Attachment::Attached(listeners), level::AUTO_FORWARDING..) = (attachment, state.level()) else {
        return None;
    };
    let mode = backend_traffic::modes(state, route)
        .into_iter()
        .find(|mode| *mode != ForwardingMode::Proxy)?;
    if mode == ForwardingMode::Auto && listeners.iter().any(|(listener, _)| terminates(listener)) {
        let message = "a listener that terminates TLS needs the proxy";
        return Some(Derived::fails(SURVIVES_NODE_LOSS, "Proxy", message));
    }
    let (mut pending, mut exception) = (None, None);
    let mut blocked = None;
    for (listener, _) in listeners {
        let subjects = [Name::of(route.metadata).to_string(), String::new()].map(|route| Subject {
            listener: ListenerName::of(&owner.key, &listener.name),
            route,
        });
        for (_, node) in state.serving_nodes().filter(|(_, node)| node.live) {
            let [of_route, of_listener] = subjects
                .each_ref()
                .map(|subject| node.findings.get(subject).into_iter().flatten());
            for finding in of_route.chain(of_listener.filter(|finding| finding.cause == Cause::PortBlocked)) {
                if finding.cause == Cause::ProbePending {
                    pending.get_or_insert(finding);
                }
                if finding.cause == Cause::ProxiedConnections {
                    *proxied = proxied.saturating_add(finding.seen);
                }
                let reason = match finding.cause {
                    Cause::ProxyFallback => "Proxy",
                    Cause::ForwardingNotSupported | Cause::PortBlocked => finding.cause.reason(),
                    _ => continue,
                };
                let message = format!(
                    "node {:?}: {}",
                    node.facts.name,
                    finding.detail.as_deref().unwrap_or_default()
                );
                // A firewall that admits only some clients looks like one that blocks the port, and is why the route is proxied.
                if finding.cause == Cause::PortBlocked && state.level() >= level::CLOSED_BY_DEFAULT {
                    blocked.get_or_insert(Derived::fails(SURVIVES_NODE_LOSS, reason, message));
                    continue;
                }
                if finding.seen >= finding.of || state.level() < level::REPORTS {
                    return Some(Derived::fails(SURVIVES_NODE_LOSS, reason, message));
                }
                exception.get_or_insert(message);
            }
        }
    }
    if blocked.is_some() {
        return blocked;
    }
    if let Some(finding) = pending {
        let message = match &finding.detail {
            Some(detail) if state.level() >= level::PENDING_DETAILS => detail,
            _ => "waiting for the endpoints to answer the NAT source address",
        };
        return Some(Derived::unknown(SURVIVES_NODE_LOSS, "Pending", message));
    }
    if let Some(exception) = exception {
        let message = format!("sessions are forwarded, except on some addresses, which are proxied; {exception}");
        return Some(Derived::holds(SURVIVES_NODE_LOSS, "Partial", message));
    }
    Some(forwarded(
        mode,
        how_sessions_are_forwarded(state, route, listeners),
        *proxied,
    ))
}

/// The condition of a route that all nodes forward, with so many connections left in their proxies.
fn forwarded(mode: ForwardingMode, message: &str, proxied: u64) -> Derived {
    let reason = if mode == ForwardingMode::DirectReturn {
        "DirectReturn"
    } else {
        "NAT"
    };
    let message = match describe_proxied(proxied) {
        Some(exception) => format!("{message}; {exception}"),
        None => message.to_owned(),
    };
    Derived::holds(SURVIVES_NODE_LOSS, reason, message)
}

fn describe_proxied(connections: u64) -> Option<String> {
    match connections {
        0 => None,
        1 => Some("1 open connection is proxied, and would not survive".to_owned()),
        _ => Some(format!(
            "{connections} open connections are proxied, and would not survive"
        )),
    }
}

fn how_sessions_are_forwarded(
    state: &dyn StateView,
    route: &AnyRoute<'_>,
    listeners: &[(&Listener, Vec<HostKey>)],
) -> &'static str {
    let has_quic_affinity =
        backend_traffic::of_rule(state, route).is_some_and(|policy| policy.spec.quic_settings().is_some());
    let mut protocols = listeners.iter().map(|(listener, _)| listener);
    if protocols.any(|listener| listener.is_quic() || (has_quic_affinity && listener.protocol == "UDP")) {
        "new connections are handed over to the kernel after the handshake, and then any other node can continue them"
    } else if listeners.iter().any(|(listener, _)| listener.protocol == "TLS") {
        "new connections are handed over to the kernel after the ClientHello, and then any other node can continue them"
    } else if listeners.iter().any(|(listener, _)| listener.is_http()) {
        "new connections are handed over to the kernel after the first request, and then any other node can continue them"
    } else {
        "the kernel forwards new sessions, and any other node can continue them"
    }
}
