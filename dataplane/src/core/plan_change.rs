//! A plan together with the sockets that it changes.
//!
//! The control thread computes the difference, so that workers do not delay traffic by comparing unchanged listeners.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_plan::Plan;
use guideway_plan::node::{BindAddress, SocketKey};
use guideway_plan::plan::{ListenerService, OpaqueListener};

/// A plan and its difference from the previous one.
#[derive(Debug)]
pub(crate) struct PlanChange {
    pub(crate) plan: Arc<Plan>,
    /// Existing sockets whose listener was changed or removed.
    touched: BTreeSet<SocketKey>,
    /// The listeners that get no socket.
    pub(crate) socketless: BTreeSet<SocketKey>,
    /// Existing groups that get or lose their IPv6 sockets.
    pub(crate) reopened: BTreeSet<SocketKey>,
}

impl PlanChange {
    pub(crate) fn between(before: Option<&Plan>, plan: Arc<Plan>) -> PlanChange {
        let has_same_seed = before.is_some_and(|before| before.seed == plan.seed);
        let alike = has_same_seed.then_some(&*plan);
        let touched = before
            .into_iter()
            .flat_map(|before| before.unshared(alike))
            .filter(|old| {
                let new = alike.and_then(|plan| service(plan, old.socket));
                !new.is_some_and(|new| is_same(&old.service, new))
            });
        let touched: BTreeSet<SocketKey> = touched.map(|old| old.socket).collect();
        let is_reopened =
            |key: &SocketKey| before.is_some_and(|before| is_ipv4_only(before, *key) != is_ipv4_only(&plan, *key));
        let reopened = touched.iter().copied().filter(is_reopened).collect();
        let socketless = BTreeSet::new();
        PlanChange {
            plan,
            touched,
            socketless,
            reopened,
        }
    }

    /// Whether an open socket's listener was changed or removed.
    pub(crate) fn touches(&self, socket: SocketKey) -> bool {
        self.touched.contains(&socket) || self.socketless.contains(&socket)
    }

    /// Whether a socket that is open must be closed.
    pub(crate) fn closes(&self, socket: SocketKey) -> bool {
        self.socketless.contains(&socket)
            || self.reopened.contains(&socket)
            || (self.touches(socket) && service(&self.plan, socket).is_none())
    }
}

/// The service of a socket in a plan.
pub(crate) fn service(plan: &Plan, key: SocketKey) -> Option<&ListenerService> {
    let position = plan
        .listeners
        .binary_search_by_key(&key, |listener| listener.socket)
        .ok()?;
    Some(&plan.listeners.get(position)?.service)
}

/// Whether a group on the nodes' own addresses has no IPv6 sockets.
pub(crate) fn is_ipv4_only(plan: &Plan, key: SocketKey) -> bool {
    match service(plan, key).filter(|_| key.address == BindAddress::NodeDefault) {
        Some(ListenerService::Opaque(listener)) => listener.settings.is_ipv4_only,
        Some(ListenerService::Tls(port)) => port.listeners.iter().all(|listener| listener.settings.is_ipv4_only),
        None => false,
    }
}

/// Compares pools by pointer, so that an equal copy is adopted and the old pool is freed.
fn is_same(old: &ListenerService, new: &ListenerService) -> bool {
    let pool = |listener: &OpaqueListener| listener.route.as_ref().map(|route| Arc::as_ptr(&route.pool));
    match (old, new) {
        (ListenerService::Opaque(old), ListenerService::Opaque(new)) => pool(old) == pool(new) && old == new,
        _ => old == new,
    }
}
