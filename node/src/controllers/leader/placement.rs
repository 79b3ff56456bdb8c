//! Runs the placement of floating addresses while this node leads.

use std::time::{Duration, Instant};

use guideway_duties::leader::placement::Placer;
use guideway_plan::node::Role;
use tokio::time::{sleep, timeout};

use super::{LeaderTask, POLL_INTERVAL};

/// The longest wait between passes while no object changes.
const QUIET_INTERVAL: Duration = Duration::from_millis(500);

impl LeaderTask {
    /// Watches the members even without a placed pool, so that a first one finds them stable.
    pub(super) async fn place_addresses(&self) {
        let (mut applied, origin) = (self.consensus.watch(), Instant::now());
        let (mut placer, mut term, mut revision) = (Placer::default(), None, None);
        loop {
            sleep(POLL_INTERVAL).await;
            // Most log entries are pins, which change no object.
            let changed = applied.wait_for(|applied| Some(applied.state.revision()) != revision);
            drop(timeout(QUIET_INTERVAL, changed).await);
            let state = applied.borrow().state.clone();
            revision = Some(state.revision());
            let status = self.consensus.status();
            if status.role != Role::Leader {
                continue;
            }
            if term.replace(status.term) != Some(status.term) {
                placer = Placer::default();
            }
            if let Some(command) = placer.reconcile(&state, origin.elapsed()) {
                self.propose(command).await;
            }
        }
    }
}
