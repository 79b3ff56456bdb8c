//! What becomes of the connections that a socket takes.

use std::rc::Rc;

use guideway_model::Plan;
use guideway_model::node::SocketKey;
use guideway_model::plan::{ListenerService, OpaqueListener};

use crate::gate::Gate;
use crate::lane::Lane;
use crate::metrics::tally::ListenerTally;
use crate::plan_change::service;
use crate::shared::Shared;
use crate::sockets::tuning::Tuning;
use crate::tls::door::Door;

/// What becomes of the connections that a socket takes.
#[derive(Clone, Debug)]
pub(super) enum Service {
    /// They are carried without a look inside.
    Opaque(Rc<Lane>),
    /// They say themselves where they go.
    Tls(Rc<Door>),
}

impl Service {
    /// What `plan` makes of a socket; what was before is taken over as far as nothing has changed.
    pub(super) fn of(plan: &Plan, key: SocketKey, previous: Option<&Service>, shared: &Shared) -> Option<Service> {
        Some(match service(plan, key)? {
            ListenerService::Opaque(listener) => {
                let previous = match previous {
                    Some(Service::Opaque(lane)) => Some(lane),
                    Some(Service::Tls(_)) | None => None,
                };
                let lane = Lane::of(key, listener, plan.seed, &shared.timeouts, previous);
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
                Service::Tls(Door::of(key, port, plan.seed, &credentials, defaults, previous))
            }
        })
    }

    /// What its connections count for until their listener is known.
    pub(super) fn tally(&self) -> &ListenerTally {
        match self {
            Service::Opaque(lane) => &lane.tally,
            Service::Tls(door) => &door.tally,
        }
    }

    /// What stands before it.
    pub(super) fn gate(&self) -> Option<&Gate> {
        match self {
            Service::Opaque(lane) => lane.gate.as_ref(),
            Service::Tls(door) => door.gate.as_ref(),
        }
    }

    /// Whether nothing can be done for a client before it has spoken.
    pub(super) fn hears_first(&self) -> bool {
        matches!(self, Service::Tls(_))
    }

    /// What clients are to inherit from the listening socket. Those of a TLS port are tuned when their listener is known.
    pub(super) fn client_tuning(&self) -> Tuning {
        match self {
            Service::Opaque(lane) => lane.client_tuning(),
            Service::Tls(_) => Tuning::default(),
        }
    }
}

/// The listener of a socket, if its sessions are carried without a look inside.
pub(super) fn listener(plan: &Plan, key: SocketKey) -> Option<&OpaqueListener> {
    match service(plan, key)? {
        ListenerService::Opaque(listener) => Some(listener),
        ListenerService::Tls(_) => None,
    }
}
