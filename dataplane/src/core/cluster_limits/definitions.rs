//! The cluster-wide limits of a plan.

use std::collections::BTreeMap;

use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{
    ClusterGuard, Entry, LimitScope, Listener, ListenerName, ListenerService, Pool, Rate, Route,
};
use guideway_plan::values::ForwardingMode;

use super::LimitKey;

/// The parameters of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Maximum connections, or the size of the token bucket.
    pub limit: u32,
    /// The refill rate of a token bucket.
    pub rate: Option<Rate>,
    /// Whether its connections may be handed over to the kernel, and then outlive their node.
    pub survives: bool,
}

impl Definition {
    /// A connection limit.
    pub fn connections(limit: u32, survives: bool) -> Definition {
        Definition {
            limit,
            rate: None,
            survives,
        }
    }

    /// A rate limit.
    pub fn rate(rate: Rate) -> Definition {
        Definition {
            limit: u32::try_from(rate.burst).unwrap_or(u32::MAX),
            rate: Some(rate),
            survives: false,
        }
    }
}

/// The limits of a plan that have `scope: Cluster`. Of the limits that several listeners set for one route, the lowest
/// applies.
pub fn definitions(plan: &Plan) -> BTreeMap<LimitKey, Definition> {
    let mut all = Definitions::default();
    plan.listeners.iter().for_each(|listener| all.add_socket(listener));
    all.0
}

/// Whether a listener or one of its endpoints has a limit with `scope: Cluster`.
pub(crate) fn has_definitions(listener: &Listener) -> bool {
    let mut all = Definitions::default();
    all.add_socket(listener);
    !all.0.is_empty()
}

#[derive(Default)]
struct Definitions(BTreeMap<LimitKey, Definition>);

impl Definitions {
    fn add_socket(&mut self, listener: &Listener) {
        let protocol = listener.socket.protocol;
        match &listener.service {
            ListenerService::Opaque(opaque) => {
                let guard = &opaque.settings.guard.cluster;
                self.add_listener(protocol, &opaque.name, guard, opaque.route.iter());
            }
            ListenerService::Tls(port) => {
                for tls in &port.listeners {
                    let routes = tls.routes.iter().map(|(_, route)| route);
                    self.add_listener(protocol, &tls.name, &tls.settings.guard.cluster, routes);
                }
            }
        }
    }

    fn add_listener<'a>(
        &mut self,
        protocol: Protocol,
        name: &ListenerName,
        guard: &ClusterGuard,
        routes: impl Iterator<Item = &'a Route>,
    ) {
        if let Some(rate) = guard.rate {
            self.add(LimitKey::ListenerRate(name.clone()), Definition::rate(rate));
        }
        if let Some(rate) = guard.rate_per_client {
            self.add(LimitKey::ClientRate(name.clone()), Definition::rate(rate));
        }
        if protocol != Protocol::Tcp {
            return;
        }
        let mut survives = false;
        for pool in routes.map(|route| &route.pool) {
            let is_forwarded = self.add_endpoints(pool);
            survives |= is_forwarded;
            if let Some(limit) = guard.connections_per_route {
                self.add(
                    LimitKey::Route(pool.id.clone()),
                    Definition::connections(limit, is_forwarded),
                );
            }
        }
        if let Some(limit) = guard.connections {
            self.add(
                LimitKey::Listener(name.clone()),
                Definition::connections(limit, survives),
            );
        }
        if let Some(limit) = guard.connections_per_client {
            self.add(LimitKey::Client(name.clone()), Definition::connections(limit, survives));
        }
    }

    /// Returns whether the pool asks for kernel forwarding.
    fn add_endpoints(&mut self, pool: &Pool) -> bool {
        let mut is_forwarded = false;
        for entry in &pool.entries {
            let Entry::Endpoint { address, upstream, .. } = entry else {
                continue;
            };
            let settings = &upstream.settings;
            let survives = settings.forwarding != ForwardingMode::Proxy;
            is_forwarded |= survives;
            if let (Some(limit), LimitScope::Cluster) = (settings.max_connections, settings.max_connections_scope) {
                let key = LimitKey::Endpoint(pool.id.clone(), *address);
                self.add(key, Definition::connections(limit, survives));
            }
        }
        is_forwarded
    }

    fn add(&mut self, key: LimitKey, definition: Definition) {
        let known = self.0.entry(key).or_insert(definition);
        known.limit = known.limit.min(definition.limit);
    }
}
