//! Keeps routes and health checks away from this node's management sockets. A route to one would expose a service that
//! is meant only for this host or for members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_config::{Config, keys};
use guideway_plan::Plan;
use guideway_plan::health::CheckTarget;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Entry, Listener, Pool};
use guideway_system::egress::is_local;

/// The management sockets, each with its configuration key.
#[derive(Clone, Debug)]
pub(crate) struct OwnSockets([(&'static str, SocketAddr); 3]);

/// Endpoints that are management sockets, each with the configuration key.
pub(crate) type Refused = BTreeMap<SocketAddr, &'static str>;

impl OwnSockets {
    pub(crate) fn of(config: &Config) -> OwnSockets {
        OwnSockets([
            (keys::API_LISTEN.name, config.api_listen),
            (keys::METRICS_LISTEN.name, config.metrics_listen),
            (keys::PEER_LISTEN.name, config.peer_listen),
        ])
    }

    /// A cheap precheck: whether any endpoint uses a management port. Skips the listeners shared with `clear`, a plan
    /// in which none does.
    pub(crate) fn have_port_in(&self, plan: &Plan, clear: Option<&Plan>) -> bool {
        let ports = self.0.map(|(_, listen)| listen.port());
        let mut ranges = plan.unshared(clear).filter_map(Listener::port_range);
        ranges.any(|range| ports.iter().any(|port| range.ports().contains(port)))
            || endpoints(plan, clear).any(|endpoint| ports.contains(&endpoint.port()))
    }

    /// Replaces endpoints that are management sockets with reject entries, and lists them. Without any, the plan is not
    /// copied.
    pub(crate) fn refuse(&self, mut plan: Arc<Plan>) -> (Arc<Plan>, Refused) {
        let found = plan.listeners.iter().map(|listener| self.reached_through(listener));
        let found: Vec<(usize, Refused)> = found.enumerate().filter(|(_, refused)| !refused.is_empty()).collect();
        for (index, refused) in &found {
            let listener = Arc::make_mut(&mut Arc::make_mut(&mut plan).listeners[*index]);
            let routes = listener.service.routes_mut().into_iter();
            for route in routes.filter(|route| has(&route.pool, refused)) {
                route.pool = Arc::new(without(&route.pool, refused));
            }
        }
        (plan, found.into_iter().flat_map(|(_, refused)| refused).collect())
    }

    /// A listener's endpoints that reach a management socket. A port range can reach any of its ports.
    fn reached_through(&self, listener: &Listener) -> Refused {
        let key_of = |endpoint: SocketAddr| match listener.port_range() {
            None => self.key_of(endpoint),
            Some(range) => {
                let ports = self.0.iter().map(|(_, listen)| listen.port());
                let mut ports = ports.filter(|port| range.ports().contains(port));
                ports.find_map(|port| self.key_of(SocketAddr::new(endpoint.ip(), port)))
            }
        };
        let entries = pools_of(listener).into_iter().flat_map(|pool| &pool.entries);
        let endpoints = entries.filter_map(address);
        endpoints
            .filter_map(|endpoint| Some((endpoint, key_of(endpoint)?)))
            .collect()
    }

    /// The management socket that a probe would reach. Repeated checks with different expectations could leak its
    /// response.
    pub(crate) fn probed_by(&self, watched: &CheckTarget) -> Option<&'static str> {
        watched.tcp_targets().into_iter().find_map(|target| self.key_of(target))
    }

    fn key_of(&self, endpoint: SocketAddr) -> Option<&'static str> {
        let mut all = self.0.iter();
        let (key, _) = all.find(|(_, listen)| reaches(endpoint, *listen))?;
        Some(key)
    }
}

/// The TCP endpoints of the listeners that `plan` does not share with `other`.
fn endpoints<'a>(plan: &'a Plan, other: Option<&'a Plan>) -> impl Iterator<Item = SocketAddr> {
    let pools = plan.unshared(other).flat_map(pools_of);
    pools.flat_map(|pool| &pool.entries).filter_map(address)
}

/// A listener's TCP pools. UDP cannot reach the management sockets.
fn pools_of(listener: &Listener) -> Vec<&Arc<Pool>> {
    match listener.socket.protocol {
        Protocol::Tcp => listener.service.routes().into_iter().map(|route| &route.pool).collect(),
        Protocol::Udp => Vec::new(),
    }
}

fn address(entry: &Entry) -> Option<SocketAddr> {
    match entry {
        Entry::Endpoint { address, .. } => Some(*address),
        Entry::Reject { .. } => None,
    }
}

fn has(pool: &Pool, refused: &Refused) -> bool {
    pool.entries
        .iter()
        .filter_map(address)
        .any(|endpoint| refused.contains_key(&endpoint))
}

fn without(pool: &Pool, refused: &Refused) -> Pool {
    let mut pool = pool.clone();
    for entry in &mut pool.entries {
        if let Entry::Endpoint { address, origin, .. } = entry
            && let Some(key) = refused.get(address)
        {
            *entry = Entry::Reject {
                origin: format!("{origin}: {address} is {key} of this node"),
            };
        }
    }
    pool.indexed()
}

/// Whether a local connection to `endpoint` reaches the socket bound to `listen`.
fn reaches(endpoint: SocketAddr, listen: SocketAddr) -> bool {
    if endpoint.port() != listen.port() {
        return false;
    }
    let (to, at) = (endpoint.ip().to_canonical(), listen.ip().to_canonical());
    // A connection to the unspecified address goes to this host.
    to == at || to.is_unspecified() || (at.is_unspecified() && is_local(to))
}

#[cfg(test)]
mod tests;
