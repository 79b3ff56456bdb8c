//! Closes the sessions of standby endpoints when a primary endpoint is back, where the Backend has `failback: Close`.

use std::net::SocketAddr;
use std::time::Duration;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_plan::session::SessionRow;
use guideway_state::state::DueFailback;

use super::HealthTask;

/// Interval between scans for sessions on standby endpoints.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl HealthTask {
    /// Level-triggered, because an outage that is too short for a verdict also leaves sessions on standby endpoints.
    pub(super) async fn fail_back(&self) {
        let applied = self.consensus.watch();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let state = applied.borrow().state.clone();
            let mut due = state.due_failbacks();
            // The sessions could go nowhere else if this node does not reach a primary endpoint.
            due.retain(|failback| {
                let mut opinions = failback
                    .primaries
                    .iter()
                    .filter_map(|watched| self.prober.local_health(watched));
                opinions.any(|opinion| opinion.up)
            });
            if due.is_empty() {
                continue;
            }
            let closing = move |data_plane: &DataPlane| close(data_plane, &due);
            if let Some(closed @ 1..) = self.data_path.block_on_sessions(closing).await {
                tracing::info!(
                    closed,
                    "failback: closed sessions to standby endpoints, since a primary endpoint is UP"
                );
            }
        }
    }
}

/// Returns how many sessions were closed. They are counted first, which is cheaper than listing them and usually finds
/// none.
fn close(data_plane: &DataPlane, due: &[DueFailback]) -> usize {
    let standby: Vec<SocketAddr> = due.iter().flat_map(|failback| &failback.standby).copied().collect();
    if data_plane.count_at(&standby).found.values().all(|count| *count == 0) {
        return 0;
    }
    let rows = data_plane.sessions(|row| due.iter().any(|failback| is_due(failback, row)));
    let ids: Vec<_> = rows.found.iter().map(|row| row.id).collect();
    data_plane.close_sessions(&ids, CloseReason::Drained).found
}

fn is_due(failback: &DueFailback, row: &SessionRow) -> bool {
    row.endpoint
        .is_some_and(|endpoint| failback.standby.contains(&endpoint))
        && row.id.protocol == failback.protocol
        && *row.route == *failback.route
        && row.age > failback.detection_time()
}
