//! What a listening socket serves: one listener, or a TLS port with several.

use std::rc::Rc;

use guideway_accounting::ListenerCounters;
use guideway_model::Plan;
use guideway_model::node::SocketKey;
use guideway_model::plan::{ListenerService, OpaqueListener};

use crate::core::plan_change::service;
use crate::io::sockets::tuning::Tuning;
use crate::listener::ListenerState;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::sni_router::SniRouter;
use crate::state::Shared;

/// What becomes of the connections that a socket takes.
#[derive(Clone, Debug)]
pub(crate) enum Service {
    /// They are carried without a look inside.
    Opaque(Rc<ListenerState>),
    /// They say themselves where they go.
    Tls(Rc<SniRouter>),
}

impl Service {
    /// What `plan` makes of a socket; what was before is taken over as far as nothing has changed.
    pub(crate) fn of(plan: &Plan, key: SocketKey, previous: Option<&Service>, shared: &Shared) -> Option<Service> {
        Some(match service(plan, key)? {
            ListenerService::Opaque(listener) => {
                let previous = match previous {
                    Some(Service::Opaque(lane)) => Some(lane),
                    Some(Service::Tls(_)) | None => None,
                };
                let lane = ListenerState::of(key, listener, plan.seed, &shared.timeouts, previous);
                if previous.is_none_or(|previous| !Rc::ptr_eq(previous, &lane)) {
                    lane.keep_credentials(|| shared.credentials());
                }
                Service::Opaque(lane)
            }
            ListenerService::Tls(port) => {
                let previous = match previous {
                    Some(Service::Tls(door)) => Some(door),
                    Some(Service::Opaque(_)) | None => None,
                };
                let credentials = shared.credentials();
                let defaults = &shared.timeouts;
                Service::Tls(SniRouter::of(key, port, plan.seed, &credentials, defaults, previous))
            }
        })
    }

    /// What its connections count for until their listener is known.
    pub(crate) fn tally(&self) -> &ListenerCounters {
        match self {
            Service::Opaque(lane) => &lane.tally,
            Service::Tls(door) => &door.tally,
        }
    }

    /// What stands before it.
    pub(crate) fn gate(&self) -> Option<&ProxyPolicy> {
        match self {
            Service::Opaque(lane) => lane.gate.as_ref(),
            Service::Tls(door) => door.gate.as_ref(),
        }
    }

    /// Whether nothing can be done for a client before it has spoken.
    pub(crate) fn hears_first(&self) -> bool {
        matches!(self, Service::Tls(_))
    }

    /// What clients are to inherit from the listening socket. Those of a TLS port are tuned when their listener is known.
    pub(crate) fn client_tuning(&self) -> Tuning {
        match self {
            Service::Opaque(lane) => lane.client_tuning(),
            Service::Tls(_) => Tuning::default(),
        }
    }
}

/// The listener of a socket, if its sessions are carried without a look inside.
pub(crate) fn listener(plan: &Plan, key: SocketKey) -> Option<&OpaqueListener> {
    match service(plan, key)? {
        ListenerService::Opaque(listener) => Some(listener),
        ListenerService::Tls(_) => None,
    }
}
