//! How many endpoints behind a Gateway, route or Backend are up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_plan::diagnosis::{Finding, Subject};
use guideway_plan::plan::ListenerName;
use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_status::view::StateView;

use super::State;

impl State {
    /// How many endpoints take new sessions, and how many there are; `None` for an object that has no endpoints behind it.
    ///
    /// An endpoint counts as up unless a health check finds it down, a node has ejected it, it is drained, or its weight is 0.
    pub fn endpoints_up(&self, key: &ObjectKey) -> Option<(usize, usize)> {
        let mut endpoints = BTreeMap::new();
        match self.get(key)? {
            Object::Backend(backend) => {
                let routes = self.index.routes_of_backend.iter_of(key);
                let down: BTreeSet<SocketAddr> = routes.flat_map(|route| self.down_behind(route)).collect();
                for (address, weight) in self.endpoints_of_backend(backend) {
                    endpoints.insert(
                        address,
                        weight > 0 && self.drain_effect(&key.namespace, address).is_none() && !down.contains(&address),
                    );
                }
            }
            Object::Gateway(_) | Object::ListenerSet(_) => {
                let sets = self.index.sets_of_gateway.iter_of(&Name::of_key(key));
                let sets = sets
                    .filter(|_| key.kind == Kind::Gateway)
                    .map(|set| set.key(Kind::ListenerSet));
                for owner in sets.chain([key.clone()]) {
                    for route in self.index.routes_of_parent.iter_of(&owner) {
                        if self
                            .index
                            .attachments_of(route)
                            .iter()
                            .any(|(point, _)| point.owner == owner)
                        {
                            self.add_endpoints(route, &mut endpoints);
                        }
                    }
                }
            }
            object => {
                object.as_route()?;
                self.add_endpoints(key, &mut endpoints);
            }
        }
        Some((endpoints.values().filter(|is_up| **is_up).count(), endpoints.len()))
    }

    fn down_behind(&self, route: &ObjectKey) -> BTreeSet<SocketAddr> {
        let watched = self.check_targets_of(route);
        watched
            .iter()
            .filter(|one| self.is_down(one))
            .map(|one| one.endpoint)
            .chain(self.ejected_endpoints(route).into_keys())
            .collect()
    }

    /// The endpoints of a route that live nodes have ejected, each with the names of those nodes.
    pub fn ejected_endpoints(&self, route: &ObjectKey) -> BTreeMap<SocketAddr, BTreeSet<&str>> {
        let mut ejected: BTreeMap<SocketAddr, BTreeSet<&str>> = BTreeMap::new();
        for (_, node) in self.nodes().filter(|(_, node)| node.live && !node.findings.is_empty()) {
            for (point, _) in self.index.attachments_of(route).iter() {
                let subject = Subject {
                    listener: ListenerName::of(&point.owner, &point.listener),
                    route: Name::of_key(route).to_string(),
                };
                for endpoint in node
                    .findings
                    .get(&subject)
                    .into_iter()
                    .flatten()
                    .flat_map(Finding::ejected)
                {
                    ejected.entry(endpoint).or_default().insert(&node.facts.name);
                }
            }
        }
        ejected
    }

    fn add_endpoints(&self, route: &ObjectKey, endpoints: &mut BTreeMap<SocketAddr, bool>) {
        let Some(pool) = self.pool(route) else { return };
        let down = self.down_behind(route);
        for address in pool.draining.iter().chain(&down) {
            endpoints.entry(*address).or_default();
        }
        if !pool.draining.is_empty()
            && let Some(desired) = self.desired_pool_of(route)
        {
            for address in desired.standby() {
                *endpoints.entry(address).or_default() |= !down.contains(&address);
            }
        }
        for address in guideway_compiler::record::endpoints(pool.wanted()) {
            *endpoints.entry(address).or_default() |= !down.contains(&address);
        }
    }
}
