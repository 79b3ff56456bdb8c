//! What a listening socket serves: one listener, or a TLS port with several.

use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::ListenerCounters;
use guideway_plan::Plan;
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{HostPattern, ListenerService, OpaqueListener, TlsHandling, TlsListener, TlsPort};

use crate::core::plan_change::service;
use crate::io::sockets::tuning::Tuning;
use crate::listener::ListenerState;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::sni_router::SniRouter;
use crate::state::Shared;
use crate::state::limits::accept::AcceptLimits;

/// How a socket's connections are routed.
#[derive(Clone, Debug)]
pub(crate) enum Service {
    /// To one listener, without inspection.
    Opaque(Rc<ListenerState>),
    /// By SNI or `Host`.
    Tls(Rc<SniRouter>),
}

impl Service {
    /// Builds a socket's service from `plan`, reusing the unchanged parts of `previous`.
    pub(crate) fn of(plan: &Plan, key: SocketKey, previous: Option<&Service>, shared: &Shared) -> Option<Service> {
        let by_name = |port: &Arc<TlsPort>| {
            let previous = match previous {
                Some(Service::Tls(router)) => Some(router),
                Some(Service::Opaque(_)) | None => None,
            };
            let credentials = shared.credentials();
            Service::Tls(SniRouter::of(
                key,
                port,
                plan.seed,
                &credentials,
                &shared.timeouts,
                previous,
            ))
        };
        Some(match service(plan, key)? {
            ListenerService::Opaque(listener) if listener.redirects_to_https() => by_name(&port_of_redirect(listener)),
            ListenerService::Opaque(listener) => {
                let previous = match previous {
                    Some(Service::Opaque(listener_state)) => Some(listener_state),
                    Some(Service::Tls(_)) | None => None,
                };
                let listener_state = ListenerState::of(key, listener, plan.seed, &shared.timeouts, previous);
                if previous.is_none_or(|previous| !Rc::ptr_eq(previous, &listener_state)) {
                    listener_state.keep_credentials(|| shared.credentials());
                }
                Service::Opaque(listener_state)
            }
            ListenerService::Tls(port) => by_name(port),
        })
    }

    /// The counters for connections whose listener is not known yet.
    pub(crate) fn counters(&self) -> &ListenerCounters {
        match self {
            Service::Opaque(listener_state) => &listener_state.counters,
            Service::Tls(router) => &router.counters,
        }
    }

    pub(crate) fn proxy_policy(&self) -> Option<&ProxyPolicy> {
        match self {
            Service::Opaque(listener_state) => listener_state.proxy_policy.as_ref(),
            Service::Tls(router) => router.proxy_policy.as_ref(),
        }
    }

    /// The limits at which the socket stops accepting.
    pub(crate) fn accept_limits(&self, shared: &Shared) -> AcceptLimits {
        let scopes = &shared.guards.scopes;
        match self {
            Service::Opaque(state) => {
                AcceptLimits::new(state.counters.names.namespace(), &state.settings.accept_limits, scopes)
            }
            Service::Tls(router) => router.accept_limits(scopes),
        }
    }

    /// Whether the client must send first.
    pub(crate) fn is_client_first(&self) -> bool {
        matches!(self, Service::Tls(_))
    }

    /// Whether any of its listeners terminates TLS.
    pub(crate) fn terminates_tls(&self) -> bool {
        matches!(self, Service::Tls(router) if router.has_termination)
    }

    /// The options that accepted sockets inherit. On a TLS port they are set after routing.
    pub(crate) fn client_tuning(&self) -> Tuning {
        match self {
            Service::Opaque(listener_state) => listener_state.client_tuning(),
            Service::Tls(_) => Tuning::default(),
        }
    }
}

/// A redirect that has its port to itself, as a port of plain HTTP without other names.
fn port_of_redirect(listener: &OpaqueListener) -> Arc<TlsPort> {
    let listeners = vec![TlsListener {
        name: listener.name.clone(),
        hostname: HostPattern::Any,
        settings: Arc::clone(&listener.settings),
        handling: TlsHandling::PlainHttp,
        routes: Vec::new(),
    }];
    Arc::new(TlsPort { listeners })
}

/// The listener of a socket, unless it is a TLS port.
pub(crate) fn opaque_listener(plan: &Plan, key: SocketKey) -> Option<&OpaqueListener> {
    match service(plan, key)? {
        ListenerService::Opaque(listener) => Some(listener),
        ListenerService::Tls(_) => None,
    }
}
