//! The names of servers, for the access log.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_state::state::Applied;
use tokio::sync::watch;

/// Looks names up in the latest state.
pub(crate) struct ServerNames(pub(crate) watch::Receiver<Applied>);

impl guideway_dataplane::ServerNames for ServerNames {
    fn name(&self, route: &str, endpoint: SocketAddr) -> Option<String> {
        let state = Arc::clone(&self.0.borrow().state);
        state.server_name(route, endpoint).map(str::to_owned)
    }
}

impl fmt::Debug for ServerNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerNames")
    }
}
