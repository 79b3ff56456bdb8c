//! The sockets by which this node is managed, which no listener leads to and no probe asks: an endpoint that is one of them would
//! show everyone what is for this machine, or for members.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use guideway_model::Plan;
use guideway_model::health::{Probe, Watched};
use guideway_model::node::Protocol;
use guideway_model::plan::{Entry, Listener, Pool};

use crate::config::{Config, keys};
use crate::system::egress::chosen_for;

/// Which sockets they are, each with the key of the configuration that says where it listens.
#[derive(Clone, Debug)]
pub(crate) struct OwnSockets([(&'static str, SocketAddr); 3]);

/// Endpoints that are one of them, each with the key.
pub(crate) type Refused = BTreeMap<SocketAddr, &'static str>;

impl OwnSockets {
    pub(crate) fn of(config: &Config) -> OwnSockets {
        OwnSockets([
            (keys::API_LISTEN.name, config.api_listen),
            (keys::METRICS_LISTEN.name, config.metrics_listen),
            (keys::PEER_LISTEN.name, config.peer_listen),
        ])
    }

    /// Whether an endpoint of a plan has the port of one of them, without which none is refused whatever addresses this machine
    /// has. `clear` is a plan where none has: what is shared with it is not looked at.
    pub(crate) fn have_port_in(&self, plan: &Plan, clear: Option<&Plan>) -> bool {
        let ports = self.0.map(|(_, listen)| listen.port());
        let mut ranges = plan.unshared(clear).filter_map(Listener::port_range);
        ranges.any(|range| ports.iter().any(|port| range.ports().contains(port)))
            || endpoints(plan, clear).any(|endpoint| ports.contains(&endpoint.port()))
    }

    /// The plan with a refusal in the place of each endpoint that is one of them, and which those are. Where there is none it is the
    /// same plan.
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

    /// The endpoints of a listener that lead to one of them. Sessions of a port range go to any of its ports.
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

    /// Which of them a probe would ask. What is expected of an answer says, try by try, what the answer is.
    pub(crate) fn asked_by(&self, watched: &Watched) -> Option<&'static str> {
        match watched.check.probe {
            Probe::Udp(_) | Probe::Dns(_) | Probe::Sessions => None,
            Probe::Tcp(_) | Probe::Http(_) | Probe::Tls(_) | Probe::MySql => self.key_of(watched.target()),
        }
    }

    fn key_of(&self, endpoint: SocketAddr) -> Option<&'static str> {
        let mut all = self.0.iter();
        let (key, _) = all.find(|(_, listen)| reaches(endpoint, *listen))?;
        Some(key)
    }
}

/// Where connections go from the listeners that a plan does not share with `other`.
fn endpoints<'a>(plan: &'a Plan, other: Option<&'a Plan>) -> impl Iterator<Item = SocketAddr> {
    let pools = plan.unshared(other).flat_map(pools_of);
    pools.flat_map(|pool| &pool.entries).filter_map(address)
}

/// Pools that connections go to: what listens for datagrams has ports of its own.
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

/// Whether a connection to `endpoint` from this machine comes to what listens there.
fn reaches(endpoint: SocketAddr, listen: SocketAddr) -> bool {
    if endpoint.port() != listen.port() {
        return false;
    }
    let (to, at) = (endpoint.ip().to_canonical(), listen.ip().to_canonical());
    // To no address is to this machine.
    to == at || to.is_unspecified() || (at.is_unspecified() && is_here(to))
}

/// Whether this machine has an address: the kernel goes there from it, or lets a socket have it, and not just any.
fn is_here(address: IpAddr) -> bool {
    let nobodys: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::new(240, 0, 0, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1).into(),
    };
    let can_have = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    address.is_loopback() || chosen_for(address) == Some(address) || (can_have(address) && !can_have(nobodys))
}

#[cfg(test)]
mod tests;
