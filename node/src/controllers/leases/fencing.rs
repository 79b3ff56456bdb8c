//! Closes the sessions that a change of a writer has left on another endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_model::node::Protocol;
use guideway_model::session::{SessionRow, SessionState};
use guideway_model::{ObjectKey, State};

use crate::data_path::DataPath;

/// What each route's sessions were last checked against.
#[derive(Default)]
pub(super) struct Fence {
    revision: u64,
    routes: BTreeMap<ObjectKey, Checked>,
}

#[derive(PartialEq)]
struct Checked {
    backend: ObjectKey,
    epoch: u64,
    writer: Option<SocketAddr>,
}

/// Which of a route's sessions to close.
#[derive(Clone, Copy)]
enum Selector {
    AllExcept(Option<SocketAddr>),
    /// For a route that has left the Backend, and so has no lease that would fence its sessions.
    Only(Option<SocketAddr>),
}

impl Fence {
    /// Returns whether both data paths have the current leases, and no session on a previous writer.
    pub(super) async fn close_sessions(&mut self, data_path: &DataPath, state: &State) -> bool {
        if self.revision == state.revision() {
            return true;
        }
        let mut routes = BTreeMap::new();
        for (backend, _, writer) in state.single_writers() {
            for (route, _) in state.routes_of_writer(backend) {
                let (backend, epoch, writer) = (backend.clone(), writer.epoch, writer.endpoint);
                routes.insert(route.clone(), Checked { backend, epoch, writer });
            }
        }
        let left = self.routes.iter().filter(|(route, before)| {
            !routes.contains_key(*route) && state.single_writers().any(|(key, ..)| *key == before.backend)
        });
        let left = left.map(|(route, before)| (route, Selector::Only(before.writer)));
        let changed = (routes.iter()).filter(|(route, now)| self.routes.get(*route) != Some(*now));
        let changed = changed.map(|(route, now)| (route, Selector::AllExcept(now.writer)));
        let selectors = left.chain(changed);
        let selectors: BTreeMap<String, Selector> =
            (selectors.map(|(route, selector)| (format!("{}/{}", route.namespace, route.name), selector))).collect();
        let publisher = data_path.leases().clone();
        let is_needed = !selectors.is_empty();
        let work = move |data_plane: &DataPlane| {
            publisher.update_kernel();
            close(data_plane, &selectors)
        };
        if is_needed && data_path.block_on_sessions(work).await != Some(true) {
            return false;
        }
        (self.revision, self.routes) = (state.revision(), routes);
        true
    }
}

/// Returns whether every worker has answered.
fn close(data_plane: &DataPlane, selectors: &BTreeMap<String, Selector>) -> bool {
    // A session that is still connecting goes on to the next writer.
    let is_selected = |row: &SessionRow| {
        let is_connected = matches!(row.state, SessionState::Established | SessionState::HalfClosed);
        (is_connected && row.id.protocol == Protocol::Tcp)
            && selectors.get(&*row.route).is_some_and(|selector| match *selector {
                Selector::AllExcept(writer) => row.endpoint != writer,
                Selector::Only(writer) => row.endpoint == writer,
            })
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
