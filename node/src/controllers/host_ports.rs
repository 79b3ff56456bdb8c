//! Leaves a port to the service of the host that had it first.
//!
//! The data plane retries a failed bind, and would win the port whenever that service restarts. So a node that has found a service on a
//! listener's port stops binding it until the listener changes. The list is kept in a file, because after a reboot the node may start
//! before the service.
//!
//! A floating address is not the host's. So a listener there is forwarded without a socket if the service is on the wildcard address,
//! or has bound the floating address itself, as BIND does with every address that appears.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_forwarding::support;
use guideway_plan::Plan;
use guideway_plan::node::{BindFailure, BindResult, SocketKey};
use guideway_plan::plan::{Listener, ListenerName, PlanFilter, Route};
use guideway_resources::Object;
use guideway_state::State;
use guideway_state::state::Applied;
use guideway_system::private_file::write_private_bytes;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::system::host_services::HostServices;

/// In the data directory.
const FILE: &str = "host-ports.json";

/// Changing this annotation of a Gateway or ListenerSet counts as a change of its listeners.
const RETRY_BIND: &str = guideway_resources::resource::Gateway::RETRY_BIND;

/// How long one reading of the host's sockets is used, since many binds may fail together.
const SERVICES_LIFETIME: Duration = Duration::from_secs(1);

/// The ports that this node leaves to the host. There is at most one for each port of a listener.
pub(crate) struct HostPorts {
    path: PathBuf,
    ports: BTreeMap<SocketKey, HostPort>,
    /// The listeners of the latest plan that only the kernel serves.
    pub(crate) kernel_only: BTreeSet<SocketKey>,
    /// Keeps the listeners that the kernel could serve alone.
    filter: PlanFilter,
    is_saved: bool,
    services: (Instant, HostServices),
}

#[derive(Serialize, Deserialize)]
struct HostPort {
    /// The address that could not be bound.
    address: SocketAddr,
    /// Where the service listened.
    service: SocketAddr,
    listeners: Vec<ListenerName>,
    /// The [`definitions`] of those listeners, and the log index at which they were read.
    definitions: Value,
    index: u64,
}

impl HostPorts {
    pub(crate) fn load(data_dir: &Path) -> HostPorts {
        let path = data_dir.join(FILE);
        let read = || io::Result::Ok(serde_json::from_slice::<Vec<_>>(&std::fs::read(&path)?)?);
        let ports = read().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "failed to read the ports that are left to the host; binding all listeners");
            }
            Vec::new()
        });
        HostPorts {
            path,
            ports: ports.into_iter().collect(),
            kernel_only: BTreeSet::new(),
            filter: PlanFilter::new(|listener| {
                listener.port_range().is_none() && support::route_without_proxy(listener).is_some()
            }),
            is_saved: true,
            services: (Instant::now(), HostServices::default()),
        }
    }

    /// Why the listener must not be bound.
    pub(crate) fn refusal(&mut self, listener: &Listener, applied: &Applied) -> Option<BindFailure> {
        let port = self.ports.get(&listener.socket)?;
        if !port.is_current(applied) || !port.listeners.iter().eq(listener.service.names()) {
            self.ports.remove(&listener.socket);
            self.is_saved = false;
            return None;
        }
        let owner = applied.state.subject_of(&port.listeners.first()?.owner());
        Some(BindFailure {
            address: port.address.to_string(),
            errno: Errno::ADDRINUSE.raw_os_error(),
            message: format!(
                "EADDRINUSE: a service of the host has listened on {}, and keeps the port even while it is stopped; choose another \
                 port, or stop the service and give the annotation {RETRY_BIND} of {} {}/{} a new value",
                port.service,
                owner.kind.info().name,
                owner.namespace,
                owner.name
            ),
        })
    }

    /// Selects the listeners that leave their port to a server of the host. Blocks.
    pub(crate) fn update_kernel_only(
        &mut self,
        plan: &Arc<Plan>,
        applied: &Applied,
        binds: impl FnOnce() -> BTreeMap<SocketKey, BindResult>,
    ) {
        let binds = LazyCell::new(binds);
        let (before, services) = (std::mem::take(&mut self.kernel_only), HostServices::default());
        for listener in &self.filter.apply(plan).listeners {
            let socket = listener.socket;
            let address = socket
                .address
                .resolve(None)
                .filter(|ip| applied.state.address_pool_of(*ip).is_some());
            let Some((ip, route)) = address.and_then(|ip| Some((ip, support::route_without_proxy(listener)?))) else {
                continue;
            };
            let address = SocketAddr::new(ip, socket.port);
            let has_socket = binds.get(&socket) == Some(&BindResult::Bound) && !before.contains(&socket);
            if self.refusal(listener, applied).is_none()
                && !has_socket
                && let Some(service) = services.on(socket.protocol, address)
            {
                self.insert(listener, [address, service], applied);
            }
            let is_kernel_only = self.ports.contains_key(&socket) || awaits_server(socket, route, &services);
            self.kernel_only.extend(is_kernel_only.then_some(socket));
        }
    }

    /// Remembers the port if a service of the host is the cause. Blocks.
    pub(crate) fn note_failure(&mut self, listener: &Listener, failure: &BindFailure, applied: &Applied) {
        let (true, Ok(address)) = (
            failure.errno == Errno::ADDRINUSE.raw_os_error(),
            failure.address.parse(),
        ) else {
            return;
        };
        if self.services.0.elapsed() > SERVICES_LIFETIME {
            self.services = (Instant::now(), HostServices::default());
        }
        if let Some(service) = self.services.1.on(listener.socket.protocol, address) {
            self.insert(listener, [address, service], applied);
        }
    }

    fn insert(&mut self, listener: &Listener, [address, service]: [SocketAddr; 2], applied: &Applied) {
        let listeners: Vec<ListenerName> = listener.service.names().cloned().collect();
        let port = HostPort {
            address,
            service,
            definitions: definitions(&applied.state, &listeners),
            listeners,
            index: applied.index,
        };
        self.ports.insert(listener.socket, port);
        self.is_saved = false;
    }

    /// Forgets the ports of listeners that have changed or are gone.
    pub(crate) fn prune(&mut self, applied: &Applied) {
        let before = self.ports.len();
        self.ports.retain(|_, port| port.is_current(applied));
        self.is_saved &= self.ports.len() == before;
    }

    /// Writes the file if the list has changed. Blocks.
    pub(crate) fn save(&mut self) {
        if self.is_saved {
            return;
        }
        let write = || write_private_bytes(&self.path, &serde_json::to_vec(&Vec::from_iter(&self.ports))?);
        let result = write().inspect_err(|error| {
            tracing::warn!(path = %self.path.display(), %error, "failed to save the ports that are left to the host; a restart may take them");
        });
        self.is_saved = result.is_ok();
    }
}

impl HostPort {
    /// A node that has just started may not have applied the listeners yet.
    fn is_current(&self, applied: &Applied) -> bool {
        applied.index < self.index || definitions(&applied.state, &self.listeners) == self.definitions
    }
}

/// Whether a route has an endpoint on this host and on the listener's port, whose server has not bound that address. It may want the
/// wildcard address when it starts, which any socket of the proxy on that port would deny it.
fn awaits_server(socket: SocketKey, route: &Route, services: &HostServices) -> bool {
    let endpoints = (0..)
        .take(route.pool.entries.len())
        .filter_map(|entry| route.pool.address(entry));
    let mut local =
        endpoints.filter(|endpoint| endpoint.port() == socket.port && services.is_own_address(endpoint.ip()));
    local.any(|endpoint| services.on(socket.protocol, endpoint) != Some(endpoint))
}

/// The listeners' definitions, compared to detect a change. Routes and the other listeners of their Gateways are left out.
fn definitions(state: &State, names: &[ListenerName]) -> Value {
    let definition = |name: &ListenerName| {
        let owner = state.get(&name.owner())?;
        let listeners = match owner {
            Object::Gateway(gateway) => &gateway.spec.listeners,
            Object::ListenerSet(set) => &set.spec.listeners,
            _ => return None,
        };
        let listener = listeners.iter().find(|listener| listener.name == name.listener)?;
        Some(json!([
            owner.meta().uid,
            owner.meta().annotations.get(RETRY_BIND),
            listener
        ]))
    };
    names.iter().map(definition).collect()
}
