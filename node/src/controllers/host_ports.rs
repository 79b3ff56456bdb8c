//! Leaves a port to the service of the host that had it first.
//!
//! The data plane retries a failed bind, and would win the port whenever that service restarts. So a node that has found a service on a
//! listener's port stops binding it until the listener changes. The list is kept in a file, because after a reboot the node may start
//! before the service.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use guideway_model::node::{BindFailure, SocketKey};
use guideway_model::plan::{Listener, ListenerName, ListenerService};
use guideway_model::state::Applied;
use guideway_model::{Object, State};
use guideway_system::private_file::write_private_bytes;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::system::host_services::HostServices;

/// In the data directory.
const FILE: &str = "host-ports.json";

/// Changing this annotation of a Gateway or ListenerSet counts as a change of its listeners.
const RETRY_BIND: &str = "guideway.dev/retry-bind";

/// How long one reading of the host's sockets is used, since many binds may fail together.
const SERVICES_LIFETIME: Duration = Duration::from_secs(1);

/// The ports that this node leaves to the host. There is at most one for each port of a listener.
pub(crate) struct HostPorts {
    path: PathBuf,
    ports: BTreeMap<SocketKey, HostPort>,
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
            is_saved: true,
            services: (Instant::now(), HostServices::default()),
        }
    }

    /// Why the listener must not be bound.
    pub(crate) fn refusal(&mut self, listener: &Listener, applied: &Applied) -> Option<BindFailure> {
        let port = self.ports.get(&listener.socket)?;
        if !port.is_current(applied) || !port.listeners.iter().eq(names(listener)) {
            self.ports.remove(&listener.socket);
            self.is_saved = false;
            return None;
        }
        let owner = port.listeners.first()?.owner();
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
        let Some(service) = self.services.1.on(listener.socket.protocol, address) else {
            return;
        };
        let listeners: Vec<ListenerName> = names(listener).cloned().collect();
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

/// The Gateway API listeners that share a socket.
pub(crate) fn names(listener: &Listener) -> impl Iterator<Item = &ListenerName> {
    let (opaque, tls) = match &listener.service {
        ListenerService::Opaque(opaque) => (Some(&opaque.name), [].as_slice()),
        ListenerService::Tls(port) => (None, port.listeners.as_slice()),
    };
    opaque.into_iter().chain(tls.iter().map(|tls| &tls.name))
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
