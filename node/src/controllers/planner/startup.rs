//! Reports plans to the readiness checks while the node starts.
//!
//! The data plane binds a plan's listeners on its own thread, after the planner has handed the plan over. A node that
//! became ready before that would refuse its first clients.

use std::sync::Arc;

use guideway_dataplane::DataPlane;
use tokio::sync::watch;

use crate::telemetry::readiness::Readiness;

pub(crate) struct StartupReporter {
    pub(crate) data_plane: Arc<DataPlane>,
    /// Changes whenever a plan becomes active.
    pub(crate) activated: watch::Receiver<u64>,
    pub(crate) readiness: Readiness,
}

impl StartupReporter {
    /// Waits until the last plan, which has this log index, is active, and reports it. Returns at once after the node
    /// has started, and on the stop signal.
    pub(crate) async fn report(&mut self, index: u64, stop: &mut watch::Receiver<bool>) {
        if self.readiness.has_started() {
            return;
        }
        let is_active = tokio::select! {
            active = self.activated.wait_for(|_| self.data_plane.is_plan_active()) => active.is_ok(),
            _ = stop.wait_for(|stop| *stop) => false,
        };
        if is_active {
            self.readiness.plan_active(index);
        }
    }
}
