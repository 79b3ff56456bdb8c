//! This node's part in Drains: it closes sessions when a deadline has passed, and gives up readiness and leadership while
//! it is being emptied itself.
//!
//! One task lives here. It only follows the Drain objects of the newest state, so a new leader, a restart and a deleted
//! Drain need no case of their own. It ends when the stop signal fires.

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
use tokio::sync::watch;

use self::closing::{Closing, Step};
use self::work::{Which, Work};
use crate::data_path::DataPath;
use crate::telemetry::readiness::Readiness;
use crate::text::duration;
use crate::text::node_name::node_name;

/// Longest pause between two looks at the state: another may have led.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// What the task works with.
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

    /// Readiness follows the state; leadership is handed over as often as it comes while this node is emptied.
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
                () = tokio::time::sleep(LOOK_INTERVAL), if drained => {}
            }
        }
    }

    async fn close_sessions(&self) {
        let mut applied = self.consensus.watch();
        let mut under_way: BTreeMap<Uid, Closing> = BTreeMap::new();
        loop {
            let state = applied.borrow_and_update().state.clone();
            let works = work::works(&state, self.consensus.node_id());
            under_way.retain(|uid, _| works.iter().any(|work| work.uid == *uid));
            let mut wake = Instant::now() + LOOK_INTERVAL;
            for work in &works {
                let closing = under_way.entry(work.uid.clone());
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

    /// Does what is due and tells when there may be more.
    async fn step(&self, closing: &mut Closing, work: &Work) -> Instant {
        match closing.next_step(work.pace, Instant::now()) {
            Step::Wait(until) => until,
            Step::Look => {
                let found = self.find(work.which.clone()).await;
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

    async fn find(&self, which: Which) -> Vec<LocalSessionId> {
        let find = move |data_plane: &guideway_dataplane::DataPlane| {
            let mut found = Vec::new();
            // What a thread did not tell in time the next look finds.
            data_plane.visit_sessions(|row| {
                if which.means(row.id, row.endpoint) {
                    found.push(row.id);
                }
            });
            found
        };
        self.data_path.block_on_sessions(find).await.unwrap_or_default()
    }
}
