//! Closes TCP sessions whose endpoint is agreed to be down, where a policy says so.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_model::State;
use guideway_model::node::Protocol;
use guideway_model::state::Applied;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::data_path::DataPath;

/// Pause between two looks at all sessions while some are to be closed: those that were being dialed at the first look are
/// found by the next.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Looks after the last change; new sessions do not go there any more.
const LOOKS: u32 = 10;

/// Closes sessions of this node.
pub(super) struct Closer {
    applied: watch::Receiver<Applied>,
    data_path: DataPath,
}

impl Closer {
    pub(super) fn new(applied: watch::Receiver<Applied>, data_path: DataPath) -> Closer {
        Closer { applied, data_path }
    }

    /// Follows the state for as long as there is one. Only what differs is looked for at once.
    pub(super) async fn run(mut self) {
        let mut before = Arc::new(State::default());
        let mut closing = BTreeSet::new();
        let (mut looks, mut next) = (0, Instant::now());
        loop {
            let state = self.applied.borrow_and_update().state.clone();
            if !state.has_pools_of(&before) {
                let now = state.closing_endpoints();
                if !now.is_subset(&closing) {
                    (looks, next) = (LOOKS, Instant::now());
                }
                closing = now;
            }
            before = state;
            if looks > 0 && !closing.is_empty() && next <= Instant::now() {
                self.close(closing.clone()).await;
                looks -= 1;
                next = Instant::now() + LOOK_INTERVAL;
            }
            tokio::select! {
                changed = self.applied.changed() => if changed.is_err() { return },
                () = sleep_until(next), if looks > 0 && !closing.is_empty() => {}
            }
        }
    }

    async fn close(&self, closing: BTreeSet<(String, SocketAddr)>) {
        let close = move |data_plane: &DataPlane| {
            let mut found = Vec::new();
            data_plane.visit_sessions(|row| {
                let place = row.endpoint.map(|endpoint| (row.route.to_string(), endpoint));
                let is_meant = place.is_some_and(|place| closing.contains(&place));
                // Flows are chosen anew by themselves.
                if is_meant && row.id.protocol == Protocol::Tcp {
                    found.push(row.id);
                }
            });
            data_plane.close_sessions(&found, CloseReason::EndpointDown).found
        };
        if let Some(closed @ 1..) = self.data_path.block_on_sessions(close).await {
            tracing::info!(closed, "closed sessions to endpoints that are DOWN");
        }
    }
}
