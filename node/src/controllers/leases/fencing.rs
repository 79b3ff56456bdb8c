//! Closes the sessions that a change of a writer has left on another endpoint, before the node releases its lease.
//!
//! The data paths themselves stop the data of every session that needs a lease, and close those whose route is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_plan::node::Protocol;
use guideway_plan::session::{SessionRow, SessionState};
use guideway_resources::{Kind, ObjectKey};
use guideway_state::State;

use crate::data_path::DataPath;

/// The leases against which the sessions were last checked.
#[derive(Default)]
pub(super) struct Fence {
    revision: u64,
    backends: BTreeMap<ObjectKey, Checked>,
}

#[derive(Clone, PartialEq)]
struct Checked {
    epoch: u64,
    writer: Option<SocketAddr>,
    servers: BTreeSet<SocketAddr>,
    /// Each as `namespace/name`.
    routes: BTreeSet<String>,
}

impl Fence {
    /// Returns whether both data paths have the current leases, and no session on a previous writer.
    pub(super) async fn close_sessions(&mut self, data_path: &DataPath, state: &Arc<State>) -> bool {
        if self.revision == state.revision() {
            return true;
        }
        let backends = state.single_writers().map(|(key, backend, writer)| {
            let routes = state
                .routes_of_writer(key)
                .map(|(route, _)| format!("{}/{}", route.namespace, route.name));
            let checked = Checked {
                epoch: writer.epoch,
                writer: writer.endpoint,
                servers: state.servers_of(backend),
                routes: routes.collect(),
            };
            (key.clone(), checked)
        });
        let backends = BTreeMap::from_iter(backends);
        if backends != self.backends || state.orphaned_leases().next().is_some() {
            let changed = backends
                .iter()
                .filter(|(key, now)| self.backends.get(*key) != Some(*now));
            let changed = Vec::from_iter(changed.map(|(key, now)| (key.namespace.clone(), now.clone())));
            let (publisher, state) = (data_path.leases().clone(), Arc::clone(state));
            let work = move |data_plane: &DataPlane| {
                publisher.update_kernel();
                close(data_plane, &state, &changed)
            };
            if data_path.block_on_sessions(work).await != Some(true) {
                return false;
            }
        }
        (self.revision, self.backends) = (state.revision(), backends);
        true
    }
}

/// `changed` has the namespace of each Backend. Returns whether every worker has answered.
fn close(data_plane: &DataPlane, state: &State, changed: &[(String, Checked)]) -> bool {
    let is_deposed = |row: &SessionRow, (namespace, backend): &(String, Checked)| {
        // The sessions of a route that was deleted before `singleWriter` was set have no lease that would fence them.
        let is_orphan = || {
            row.endpoint.is_some_and(|endpoint| backend.servers.contains(&endpoint))
                && is_deleted(state, namespace, &row.route)
        };
        // Before the first epoch, a route's sessions wait to see whether their endpoint is elected.
        row.endpoint != backend.writer && ((backend.epoch > 0 && backend.routes.contains(&*row.route)) || is_orphan())
    };
    // A session that is still connecting goes on to the next writer.
    let is_selected = |row: &SessionRow| {
        let is_connected = matches!(row.state, SessionState::Established | SessionState::HalfClosed);
        is_connected && row.id.protocol == Protocol::Tcp && changed.iter().any(|backend| is_deposed(row, backend))
    };
    let sessions = data_plane.sessions(is_selected);
    let ids = Vec::from_iter(sessions.found.iter().map(|row| row.id));
    let closed = data_plane.close_sessions(&ids, CloseReason::EndpointDown);
    if closed.found > 0 {
        tracing::info!(
            closed = closed.found,
            "closed sessions to endpoints that are not the writer"
        );
    }
    sessions.silent + closed.silent == 0
}

/// Whether `namespace/name` is of this namespace, and names no route.
fn is_deleted(state: &State, namespace: &str, route: &str) -> bool {
    let name = route.split_once('/').filter(|(own, _)| *own == namespace);
    name.is_some_and(|(_, name)| {
        [Kind::TcpRoute, Kind::TlsRoute].into_iter().all(|kind| {
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            state.get(&ObjectKey { kind, namespace, name }).is_none()
        })
    })
}
