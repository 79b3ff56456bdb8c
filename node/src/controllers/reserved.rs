//! Keeps listeners off the ports and file descriptors that a node needs for itself.
//!
//! The kernel gives a port to whoever binds first. Without this filter a stored Gateway could take the failover port
//! before the heartbeats do, or the API port of another member on the same machine while that member restarts. A
//! refused listener is reported as a failed bind.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use guideway_config::Config;
use guideway_dataplane::DataPlane;
use guideway_dataplane::config::sockets_per_port;
use guideway_plan::Plan;
use guideway_plan::node::{BindFailure, BindResult, Protocol, SocketKey};
use guideway_plan::plan::Listener;
use guideway_state::State;
use guideway_state::state::Applied;
use guideway_system::egress::chosen_for;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch;

use crate::controllers::host_ports::HostPorts;
use crate::data_path::forwarding::{Forwarding, proxied_ports};
use crate::parts::Parts;
use crate::system::host_services::overlap;

/// File descriptors that listeners leave to the store, peers and the API; half of the limit if that is less.
const RESERVED_DESCRIPTORS: u64 = 256;

/// Listeners that were not given to the data plane, and why.
type Refused = BTreeMap<SocketKey, BindFailure>;

/// Filters each plan on its way to the data plane.
pub(crate) struct ListenerFilter {
    config: Config,
    applied: watch::Receiver<Applied>,
    data_plane: Arc<DataPlane>,
    forwarding: Arc<Forwarding>,
    host_ports: Arc<Mutex<HostPorts>>,
    next: Arc<dyn Parts>,
    refused: watch::Sender<Refused>,
    checked: Mutex<Option<Checked>>,
}

/// The inputs from which the refused listeners were last derived.
struct Checked {
    plan: Arc<Plan>,
    reservations: Vec<Reservation>,
    descriptor_limit: u64,
}

impl Checked {
    /// Whether the same listeners would be refused. Most changes concern only routes, and leave the sockets as they are.
    fn is_like(&self, other: &Checked) -> bool {
        let sockets = |one: &Plan, other: &Plan| {
            let listeners = one.unshared(Some(other));
            Vec::from_iter(listeners.map(|listener| {
                (
                    listener.socket,
                    listener.ports(),
                    listener.service.names().next().cloned(),
                )
            }))
        };
        (&self.reservations, self.descriptor_limit) == (&other.reservations, other.descriptor_limit)
            && sockets(&self.plan, &other.plan) == sockets(&other.plan, &self.plan)
    }
}

/// The bind result of every listener, whether the data plane tried it or the filter refused it.
#[derive(Clone)]
pub(crate) struct Binds {
    data_plane: Arc<DataPlane>,
    pub(crate) refused: watch::Receiver<Refused>,
    pub(crate) not_forwarded: watch::Receiver<Refused>,
}

impl Binds {
    pub(crate) fn all(&self) -> BTreeMap<SocketKey, BindResult> {
        let mut binds = self.data_plane.binds();
        let (not_forwarded, refused) = (self.not_forwarded.borrow(), self.refused.borrow());
        binds.extend(
            (not_forwarded.iter().chain(refused.iter()))
                .map(|(socket, failure)| (*socket, BindResult::Failed(failure.clone()))),
        );
        binds
    }
}

/// A socket that no listener may overlap.
#[derive(PartialEq, Eq)]
struct Reservation {
    protocol: Protocol,
    address: SocketAddr,
    purpose: String,
}

impl ListenerFilter {
    pub(crate) fn new(
        config: &Config,
        applied: watch::Receiver<Applied>,
        (data_plane, forwarding): (Arc<DataPlane>, Arc<Forwarding>),
        host_ports: Arc<Mutex<HostPorts>>,
        next: Arc<dyn Parts>,
    ) -> ListenerFilter {
        ListenerFilter {
            config: config.clone(),
            applied,
            data_plane,
            forwarding,
            host_ports,
            next,
            refused: watch::Sender::default(),
            checked: Mutex::default(),
        }
    }

    pub(crate) fn binds(&self) -> Binds {
        Binds {
            data_plane: self.data_plane.clone(),
            refused: self.refused.subscribe(),
            not_forwarded: self.forwarding.failures.subscribe(),
        }
    }

    fn reservations(&self, state: &State) -> Vec<Reservation> {
        let config = &self.config;
        let tcp = |key: &str, node: &str, address| Reservation {
            protocol: Protocol::Tcp,
            address,
            purpose: format!("{key} of node {node}"),
        };
        let mut all = vec![
            tcp("api.listen", &config.name, config.api_listen),
            tcp("peer.listen", &config.name, config.peer_listen),
            tcp("metrics.listen", &config.name, config.metrics_listen),
        ];
        let floating = state
            .api_addresses()
            .map(|address| SocketAddr::new(address, config.api_listen.port()));
        all.extend(floating.map(|address| tcp("the floating API address", &config.name, address)));
        for (_, record) in state.nodes().filter(|(_, record)| record.facts.name != config.name) {
            let facts = &record.facts;
            if socket_of(&facts.peer_address).is_some_and(|peer| is_local(peer.ip())) {
                let urls = [
                    ("api.listen", &facts.api_url),
                    ("peer.listen", &facts.peer_address),
                    ("metrics.listen", &facts.metrics_url),
                ];
                all.extend(
                    urls.into_iter()
                        .filter_map(|(key, url)| Some(tcp(key, &facts.name, socket_of(url)?))),
                );
            }
        }
        if state.address_pools().any(|pool| pool.spec.announce.has_owner()) {
            all.push(Reservation {
                protocol: Protocol::Udp,
                address: SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), config.failover.port),
                purpose: "failover.port".to_owned(),
            });
        }
        all
    }

    /// Where a listener binds; `[::]` stands for every address of both families.
    fn address(&self, socket: SocketKey) -> SocketAddr {
        let address = socket.address.resolve(self.config.data.address);
        SocketAddr::new(address.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), socket.port)
    }

    fn failure(&self, socket: SocketKey, errno: Errno, message: String) -> (SocketKey, BindFailure) {
        let address = self.address(socket).to_string();
        (
            socket,
            BindFailure {
                address,
                errno: errno.raw_os_error(),
                message,
            },
        )
    }

    /// Brings the refused listeners up to date.
    fn check(&self, plan: &Arc<Plan>, state: &State) {
        let now = Checked {
            plan: Arc::clone(plan),
            reservations: self.reservations(state),
            descriptor_limit: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        };
        let mut checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        if !checked.as_ref().is_some_and(|before| before.is_like(&now)) {
            let mut refused = self.beyond_descriptors(plan, now.descriptor_limit);
            refused.append(&mut self.on_reserved_ports(plan, &now.reservations));
            (self.refused).send_if_modified(|known| std::mem::replace(known, refused) != *known);
        }
        *checked = Some(now);
    }

    fn on_reserved_ports(&self, plan: &Plan, reservations: &[Reservation]) -> Refused {
        let refuse = |listener: &Listener| {
            let at = |port| {
                self.address(SocketKey {
                    port,
                    ..listener.socket
                })
            };
            let hit = reservations.iter().find(|other| {
                let port = other.address.port();
                other.protocol == listener.socket.protocol
                    && listener.ports().contains(&port)
                    && overlap(other.address, at(port))
            })?;
            let message = format!(
                "EADDRINUSE: the port is reserved for {}; choose another port",
                hit.purpose
            );
            let (socket, mut failure) = self.failure(listener.socket, Errno::ADDRINUSE, message);
            failure.address = at(hit.address.port()).to_string();
            Some((socket, failure))
        };
        plan.listeners.iter().filter_map(|listener| refuse(listener)).collect()
    }

    /// The listeners that do not fit into the limit of file descriptors. The namespaces get equal shares, in
    /// which the listeners that are bound already come first.
    fn beyond_descriptors(&self, plan: &Plan, limit: u64) -> Refused {
        let budget = limit - RESERVED_DESCRIPTORS.min(limit / 2);
        let cost = |listener: &Listener| {
            let addresses = listener
                .socket
                .address
                .resolve(self.config.data.address)
                .map_or(2, |_| 1);
            let sockets = sockets_per_port(listener.socket.protocol, self.config.data.threads);
            (sockets * addresses * proxied_ports(listener)) as u64
        };
        let mut sockets = Vec::from_iter(plan.listeners.iter().map(|listener| (listener, cost(listener))));
        if sockets.iter().map(|(_, cost)| cost).sum::<u64>() <= budget {
            return Refused::new();
        }
        let binds = self.data_plane.binds();
        // Then the smallest, so that a port range that grows displaces no other listener.
        sockets.sort_by_cached_key(|(listener, cost)| (binds.get(&listener.socket) != Some(&BindResult::Bound), *cost));
        let mut totals: BTreeMap<Option<&str>, u64> = BTreeMap::new();
        sockets.sort_by_cached_key(|(listener, cost)| {
            let namespace = listener.service.names().next().map(|name| name.namespace.as_str());
            let total = totals.entry(namespace).or_default();
            *total += cost;
            *total
        });
        let message = format!(
            "EMFILE: listeners may use {budget} of this node's {limit} file descriptors; raise LimitNOFILE or delete listeners"
        );
        let mut used = 0_u64;
        let beyond = sockets.into_iter().filter(|(_, cost)| {
            let is_beyond = used + cost > budget;
            used += if is_beyond { 0 } else { *cost };
            is_beyond
        });
        beyond
            .map(|(listener, _)| self.failure(listener.socket, Errno::MFILE, message.clone()))
            .collect()
    }
}

impl Parts for ListenerFilter {
    fn serve(&self, mut plan: Arc<Plan>) -> Arc<Plan> {
        let applied = self.applied.borrow().clone();
        let state = &applied.state;
        self.check(&plan, state);
        let refused = self.refused.borrow().clone();
        if !refused.is_empty() {
            Arc::make_mut(&mut plan)
                .listeners
                .retain(|listener| !refused.contains_key(&listener.socket));
        }
        // A plan must not overtake the pins, or after a restart the first clients would go by the table.
        let pins = Arc::new(state.pins().clone());
        self.forwarding.forwarder.set_pins(pins);
        let mut host_ports = self.host_ports.lock().unwrap_or_else(PoisonError::into_inner);
        host_ports.update_kernel_only(&plan, &applied, || self.data_plane.binds());
        let kernel_only = host_ports.kernel_only.clone();
        drop(host_ports);
        self.forwarding
            .apply(self.next.serve(plan), &kernel_only, &self.data_plane)
    }
}

/// The socket in `HOST:PORT` or in a URL.
fn socket_of(url: &str) -> Option<SocketAddr> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next()?.parse().ok()
}

fn is_local(address: IpAddr) -> bool {
    address.is_loopback() || chosen_for(address) == Some(address)
}
