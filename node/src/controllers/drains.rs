//! Executes Drains on this node: closes sessions when they are idle or after a deadline, and gives up readiness and leadership while
//! the node itself is draining.
//!
//! One task follows the Drain objects in the latest state, so a new leader, a restart and a deleted Drain need no
//! special handling. It ends on the stop signal.

mod candidates;
mod closing;
mod random;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use guideway_consensus::{Consensus, TransferError};
use guideway_plan::Incarnation;
use guideway_plan::node::Role;
use guideway_resources::meta::Uid;
use guideway_state::state::Applied;
use guideway_system::text::duration;
use tokio::sync::watch;

use self::candidates::{Candidate, Candidates};
use self::closing::{Closing, Step};
use self::work::{Selector, Work};
use crate::controllers::node_name::node_name;
use crate::data_path::DataPath;
use crate::system::old_processes::{AllSessions, Close};
use crate::telemetry::readiness::Readiness;

/// Maximum pause between checks, because leadership may have changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between checks while the plan is behind a deadline.
const PLAN_INTERVAL: Duration = Duration::from_millis(20);
/// The pause between scans of the sessions. It is `closeIdleAfter` within these bounds, so that a pool's short pauses are noticed.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// On a node with many sessions the pause is longer: this many times what a scan takes.
const SCAN_PAUSES: u32 = 5;

pub(crate) struct DrainTask {
    pub(crate) consensus: Consensus,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_path: DataPath,
    pub(crate) readiness: Readiness,
}

/// One Drain's progress on this node, before its deadline or after.
struct Progress {
    /// The log index at which that began.
    index: u64,
    closing: Closing,
    candidates: Candidates,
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
                        tracing::warn!(%error, "leadership transfer failed; retrying")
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
        let mut in_flight: BTreeMap<(Uid, bool), Progress> = BTreeMap::new();
        loop {
            let Applied { index, state, .. } = applied.borrow_and_update().clone();
            let works = work::works(&state, self.consensus.node_id());
            in_flight.retain(|(uid, closes_all), _| {
                works
                    .iter()
                    .any(|work| (&work.uid, work.closes_all) == (uid, *closes_all))
            });
            let mut wake = Instant::now() + POLL_INTERVAL;
            for work in &works {
                let progress = in_flight.entry((work.uid.clone(), work.closes_all));
                let progress = progress.or_insert_with(|| self.begin(work, index));
                // Under an older plan, the client of a closed session would come back to the endpoint.
                wake = wake.min(match self.data_path.planned() < progress.index {
                    true => Instant::now() + PLAN_INTERVAL,
                    false => self.step(progress, work).await,
                });
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(wake.into()), if !works.is_empty() => {}
            }
        }
    }

    fn begin(&self, work: &Work, index: u64) -> Progress {
        let (drain, interval) = (&work.name, duration::format(work.pace.interval));
        match work.closes_all {
            true => tracing::info!(drain, %interval, "drain deadline reached; closing the remaining sessions"),
            false => tracing::info!(drain, %interval, "closing the idle sessions of a drain"),
        }
        Progress {
            index,
            closing: Closing::new(self.incarnation.0, Instant::now()),
            candidates: Candidates::default(),
        }
    }

    /// Runs the step that is due, and returns when to call again.
    async fn step(&self, progress: &mut Progress, work: &Work) -> Instant {
        let start = Instant::now();
        match progress.closing.next_step(work.pace, start) {
            Step::Wait(until) => return until,
            Step::Scan => {
                let found = self.find(work.selector.clone()).await;
                let selected = progress.candidates.select(found, work, start);
                let interval = (work.min_idle.unwrap_or(MAX_SCAN_INTERVAL)).clamp(MIN_SCAN_INTERVAL, MAX_SCAN_INTERVAL);
                let pause = interval.max(start.elapsed() * SCAN_PAUSES);
                progress.closing.found(selected, Instant::now() + pause);
            }
            Step::Close(sessions) => {
                let (min_idle, closes_all) = (work.min_idle, work.closes_all);
                let close = move |all: AllSessions<'_>| close(all, &sessions, min_idle, closes_all);
                progress
                    .closing
                    .missed(self.data_path.block_on_all_sessions(close).await.unwrap_or(0));
            }
        }
        Instant::now()
    }

    async fn find(&self, selector: Selector) -> Vec<Candidate> {
        let find = move |all: AllSessions<'_>| {
            let mut found = Vec::new();
            // The next scan finds the sessions of a worker that timed out.
            all.visit(|process, row| found.extend(selector.matches(&row).then(|| Candidate::of(process, &row))));
            found
        };
        self.data_path.block_on_all_sessions(find).await.unwrap_or_default()
    }
}

/// Closes the idle sessions with a FIN, and with `closes_all` resets the others. Returns how many it did not close.
fn close(all: AllSessions<'_>, sessions: &[Candidate], min_idle: Option<Duration>, closes_all: bool) -> usize {
    let mut closed = 0;
    for process in BTreeSet::from_iter(sessions.iter().map(|session| session.process)) {
        let own = || sessions.iter().filter(|session| session.process == process);
        let idle = Vec::from_iter(own().filter_map(|session| session.as_idle(min_idle)));
        closed += all.close(process, Close::DrainIdle(&idle));
        if closes_all {
            closed += all.close(process, Close::Drain(&Vec::from_iter(own().map(|session| session.id))));
        }
    }
    sessions.len().saturating_sub(closed)
}
