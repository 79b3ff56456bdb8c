//! Keeps tenants' sessions and probes away from this node's own addresses. They would arrive through loopback, which firewalls trust.
//!
//! The state machine applies an ExposurePolicy to the addresses in the nodes' configuration. Only a node knows its other ones.

use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::Plan;
use guideway_plan::health::CheckTarget;
use guideway_plan::plan::{Entry, Route};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_system::egress::is_local;

use crate::system::routing::RoutingTable;

/// The namespaces whose endpoints must not be on a node, each with whether its policies grant it loopback addresses by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Restrictions(BTreeMap<String, bool>);

/// Addresses of this node, each with a namespace that has it as an endpoint and may not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forbidden(BTreeSet<(IpAddr, String)>);

/// Applies [`Restrictions`] to the addresses that this node has now.
pub(crate) struct OwnAddresses<'a> {
    restrictions: &'a Restrictions,
    routing: LazyCell<Option<RoutingTable>>,
    known: RefCell<BTreeMap<IpAddr, bool>>,
}

impl Restrictions {
    pub(crate) fn of(state: &State) -> Restrictions {
        let mut namespaces = BTreeMap::new();
        for object in state.list(Kind::ExposurePolicy, None, None) {
            if let Object::ExposurePolicy(policy) = object
                && let Some(ranges) = &policy.spec.endpoint_addresses
                && !policy.spec.allow_node_endpoints
            {
                let has_loopback =
                    (ranges.iter()).any(|range| range.first().is_loopback() && range.last().is_loopback());
                *namespaces.entry(policy.metadata.namespace.clone()).or_insert(true) &= has_loopback;
            }
        }
        Restrictions(namespaces)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn on_this_node(&self) -> OwnAddresses<'_> {
        OwnAddresses {
            restrictions: self,
            routing: LazyCell::new(|| RoutingTable::open().ok()),
            known: RefCell::default(),
        }
    }
}

impl OwnAddresses<'_> {
    pub(crate) fn forbidden_in(&self, plan: &Plan) -> Forbidden {
        let listeners = plan.listeners.iter().filter(|_| !self.restrictions.is_empty());
        let routes = listeners.flat_map(|listener| listener.service.routes());
        let endpoints = routes.flat_map(|route| route.pool.entries.iter().filter_map(|entry| endpoint(route, entry)));
        let forbidden = endpoints.filter(|(address, namespace)| self.is_forbidden(namespace, *address));
        Forbidden(
            forbidden
                .map(|(address, namespace)| (address, namespace.to_owned()))
                .collect(),
        )
    }

    /// Whether a check would reach this node, and none of its routes may.
    pub(crate) fn forbids_check(&self, state: &State, watched: &CheckTarget) -> bool {
        if self.restrictions.is_empty() {
            return false;
        }
        let mut targets = [watched.target()].into_iter().chain(watched.agent_target());
        targets
            .any(|target| (state.routes_of_target(watched)).all(|route| self.forbids_probe(state, route, target.ip())))
    }

    /// Whether an address of this node is forbidden to one of a route's backends.
    pub(crate) fn forbids_probe(&self, state: &State, key: &ObjectKey, address: IpAddr) -> bool {
        let route = state
            .get(key)
            .filter(|_| !self.restrictions.is_empty())
            .and_then(Object::as_route);
        route.is_some_and(|route| {
            let mut backends = route.spec.backend_refs().iter();
            backends.any(|backend| self.is_forbidden(backend.namespace_or(&key.namespace), address))
        })
    }

    fn is_forbidden(&self, namespace: &str, address: IpAddr) -> bool {
        let (Some(has_loopback), address) = (self.restrictions.0.get(namespace), address.to_canonical()) else {
            return false;
        };
        if address.is_loopback() {
            return !has_loopback;
        }
        let look_up = || {
            let routed = Option::as_ref(&self.routing).and_then(|table| table.is_delivered_here(address).ok());
            address.is_unspecified() || routed.unwrap_or_else(|| is_local(address))
        };
        *self.known.borrow_mut().entry(address).or_insert_with(look_up)
    }
}

impl Forbidden {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Logs the endpoints that `before` lacks.
    pub(crate) fn log_new(&self, before: &Forbidden) {
        for (address, namespace) in self.0.difference(&before.0) {
            tracing::warn!(
                %address,
                namespace,
                "endpoint is an address of this node, which the namespace's ExposurePolicy does not allow; sessions to it are rejected on this node"
            );
        }
    }

    /// Replaces the endpoints with reject entries. Without any, the plan is not copied.
    pub(crate) fn reject_in(&self, mut plan: Arc<Plan>) -> Arc<Plan> {
        if self.0.is_empty() {
            return plan;
        }
        for listener in &mut Arc::make_mut(&mut plan).listeners {
            let pools = listener.service.routes().into_iter().map(|route| {
                let mut rejections = route.pool.entries.iter().map(|entry| self.rejection(route, entry));
                rejections.any(|rejection| rejection.is_some()).then(|| {
                    let mut pool = (*route.pool).clone();
                    for entry in &mut pool.entries {
                        if let Some(rejection) = self.rejection(route, entry) {
                            *entry = rejection;
                        }
                    }
                    Arc::new(pool.indexed())
                })
            });
            for (index, pool) in Vec::from_iter(pools).into_iter().enumerate() {
                if let Some(pool) = pool {
                    Arc::make_mut(listener).service.routes_mut()[index].pool = pool;
                }
            }
        }
        plan
    }

    fn rejection(&self, route: &Route, entry: &Entry) -> Option<Entry> {
        let (address, namespace) = endpoint(route, entry)?;
        let mut namespaces = self
            .0
            .range((address, String::new())..)
            .take_while(|(other, _)| *other == address);
        namespaces.any(|(_, other)| other == namespace).then(|| Entry::Reject {
            origin: format!("{address} is an address of this node, which the ExposurePolicy of namespace {namespace:?} does not allow"),
        })
    }
}

/// An endpoint's address, and the namespace of its Backend or Service.
fn endpoint<'a>(route: &'a Route, entry: &'a Entry) -> Option<(IpAddr, &'a str)> {
    match entry {
        Entry::Endpoint { address, origin, .. } => {
            Some((address.ip(), origin.split('/').nth(1).unwrap_or(&route.namespace)))
        }
        Entry::Reject { .. } => None,
    }
}
