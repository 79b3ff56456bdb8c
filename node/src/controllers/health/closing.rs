//! Closes TCP sessions to endpoints that are down, where a policy requests it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_plan::node::Protocol;
use guideway_state::State;
use guideway_state::state::Applied;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{OwnVerdicts, with_own_verdicts};
use crate::data_path::DataPath;

/// Interval between scans. A later scan finds the sessions that were still connecting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Scans after the last change. New sessions already avoid the endpoint.
const SCANS: u32 = 10;

/// Closes sessions of this node.
pub(super) struct Closer {
    applied: watch::Receiver<Applied>,
    own_verdicts: watch::Receiver<OwnVerdicts>,
    data_path: DataPath,
}

impl Closer {
    pub(super) fn new(
        applied: watch::Receiver<Applied>,
        own_verdicts: watch::Receiver<OwnVerdicts>,
        data_path: DataPath,
    ) -> Closer {
        Closer {
            applied,
            own_verdicts,
            data_path,
        }
    }

    /// Follows the state until its channel closes. A newly down endpoint triggers an immediate scan.
    pub(super) async fn run(mut self) {
        let mut before = Arc::new(State::default());
        let mut closing = BTreeSet::new();
        let (mut scans, mut next) = (0, Instant::now());
        loop {
            let state = self.applied.borrow_and_update().state.clone();
            let state = with_own_verdicts(&state, self.own_verdicts.borrow_and_update().clone());
            if !state.has_closing_endpoints_of(&before) {
                let now = state.closing_endpoints();
                if !now.is_subset(&closing) {
                    (scans, next) = (SCANS, Instant::now());
                }
                closing = now;
            }
            before = state;
            if scans > 0 && !closing.is_empty() && next <= Instant::now() {
                self.close(closing.clone()).await;
                scans -= 1;
                next = Instant::now() + POLL_INTERVAL;
            }
            tokio::select! {
                changed = self.applied.changed() => if changed.is_err() { return },
                Ok(()) = self.own_verdicts.changed() => {}
                () = sleep_until(next), if scans > 0 && !closing.is_empty() => {}
            }
        }
    }

    async fn close(&self, closing: BTreeSet<(String, SocketAddr)>) {
        let close = move |data_plane: &DataPlane| {
            let mut found = Vec::new();
            data_plane.visit_sessions(|row| {
                let target = row.endpoint.map(|endpoint| (row.route.to_string(), endpoint));
                let is_selected = target.is_some_and(|target| closing.contains(&target));
                // UDP flows reselect their endpoint by themselves.
                if is_selected && row.id.protocol == Protocol::Tcp {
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
