//! Executes Drains on this node: closes sessions after a deadline, and gives up readiness and leadership while the node
//! itself is draining.
//!
//! One task follows the Drain objects in the latest state, so a new leader, a restart and a deleted Drain need no
//! special handling. It ends on the stop signal.

mod closing;
mod random;
mod work;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use guideway_consensus::{Consensus, TransferError};
use guideway_dataplane::CloseReason;
use guideway_model::Incarnation;
use guideway_model::meta::Uid;
use guideway_model::node::Role;
use guideway_model::session::LocalSessionId;
use guideway_model::state::Applied;
use guideway_system::text::duration;
use tokio::sync::watch;

use self::closing::{Closing, Step};
use self::work::{Selector, Work};
use crate::controllers::node_name::node_name;
use crate::data_path::DataPath;
use crate::telemetry::readiness::Readiness;

/// Maximum pause between checks, because leadership may have changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between checks while the plan is behind a deadline.
const PLAN_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct DrainTask {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_path: DataPath,
    pub(crate) readiness: Readiness,
}

impl DrainTask {
    /// Carries out Drains until `stop`.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            ((), ()) = async { tokio::join!(self.close_sessions(), self.give_up_traffic()) } => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    /// While this node is draining, fails readiness and transfers leadership whenever it gains it.
    async fn give_up_traffic(&self) {
        let mut applied = self.consensus.watch();
        loop {
            let state = applied.borrow_and_update().state.clone();
            let drained = work::is_drained(&state, self.consensus.node_id());
            self.readiness.draining(drained);
            if drained && self.consensus.status().role == Role::Leader {
                match self.consensus.transfer_leadership().await {
                    Ok(node) => {
                        let to = node_name(&self.consensus, node);
                        tracing::info!(%to, "transferred leadership because this node is being drained");
                    }
                    Err(TransferError::NotLeader { .. } | TransferError::NoSuccessor) => {}
                    Err(error) => {
                        tracing::warn!(error = %self.consensus.named(&error), "leadership transfer failed; retrying")
                    }
                }
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(POLL_INTERVAL), if drained => {}
            }
        }
    }

    async fn close_sessions(&self) {
        let mut applied = self.consensus.watch();
        let mut in_flight: BTreeMap<Uid, Closing> = BTreeMap::new();
        // The log index at which each deadline was seen to have passed.
        let mut passed: BTreeMap<Uid, u64> = BTreeMap::new();
        loop {
            let Applied { index, state, .. } = applied.borrow_and_update().clone();
            let works = work::works(&state, self.consensus.node_id());
            passed.retain(|uid, _| works.iter().any(|work| work.uid == *uid));
            in_flight.retain(|uid, _| works.iter().any(|work| work.uid == *uid));
            let mut wake = Instant::now() + POLL_INTERVAL;
            for work in &works {
                // Under an older plan, the next datagram of a closed flow would follow its pin back to the endpoint.
                if self.data_path.planned() < *passed.entry(work.uid.clone()).or_insert(index) {
                    wake = wake.min(Instant::now() + PLAN_INTERVAL);
                    continue;
                }
                let closing = in_flight.entry(work.uid.clone());
                let closing = closing.or_insert_with(|| self.begin(work));
                wake = wake.min(self.step(closing, work).await);
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(wake.into()), if !works.is_empty() => {}
            }
        }
    }

    fn begin(&self, work: &Work) -> Closing {
        tracing::info!(
            drain = work.name,
            interval = %duration::format(work.pace.interval),
            "drain deadline reached; closing the remaining sessions"
        );
        Closing::new(self.incarnation.0, Instant::now())
    }

    /// Runs the step that is due, and returns when to call again.
    async fn step(&self, closing: &mut Closing, work: &Work) -> Instant {
        match closing.next_step(work.pace, Instant::now()) {
            Step::Wait(until) => until,
            Step::Scan => {
                let found = self.find(work.selector.clone()).await;
                closing.found(found, Instant::now());
                Instant::now()
            }
            Step::Close(sessions) => {
                let close = move |data_plane: &guideway_dataplane::DataPlane| {
                    data_plane.close_sessions(&sessions, CloseReason::Drained)
                };
                self.data_path.block_on_sessions(close).await;
                Instant::now()
            }
        }
    }

    async fn find(&self, selector: Selector) -> Vec<LocalSessionId> {
        let find = move |data_plane: &guideway_dataplane::DataPlane| {
            let mut found = Vec::new();
            // The next scan finds the sessions of a worker that timed out.
            data_plane.visit_sessions(|row| {
                if selector.matches(&row) {
                    found.push(row.id);
                }
            });
            found
        };
        self.data_path.block_on_sessions(find).await.unwrap_or_default()
    }
}
