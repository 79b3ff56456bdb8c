//! Replicates this node's desired pins, and passes the cluster's pins to the data plane.
//!
//! One task, [`PinTask`], owns the [`Reconciler`]. It wakes on data plane changes, applied states, proposal results and
//! the reconciler's timer, and ends on the stop signal. A proposal in flight may still commit, which the next start
//! reconciles.

#[cfg(test)]
mod flood;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use guideway_consensus::{Consensus, ProposeError};
use guideway_dataplane::DataPlane;
use guideway_duties::pins::{Answer, Ended, Reconciler, View};
use guideway_plan::pin::{Holder, PinKey, Pins, Replacement};
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome};
use guideway_system::text::duration;
use tokio::sync::watch;

use crate::data_path::forwarding::Forwarding;
use crate::parts::Parts;
use crate::telemetry::metrics::NodeMetrics;

/// Pin changes fetched per batch, and batches between yields.
const STEP: usize = 16_384;
const STEPS: usize = 16;

/// The data plane's pin interface.
pub(crate) trait Pinning: Send + Sync {
    /// Takes up to `limit` pending changes to the desired pins, with the latest value of each key.
    fn pin_changes(&self, limit: usize) -> Vec<(PinKey, Option<SocketAddr>)>;

    /// Takes the requests to move pinned clients.
    fn pin_replacements(&self) -> Vec<Replacement> {
        Vec::new()
    }

    /// The prepared generation whose session scan has finished. Its pins are in [`Pinning::pin_changes`].
    fn walked(&self) -> Option<u64>;

    /// Sets the committed pins, which overwrite the affinity entries.
    fn set_pins(&self, pins: Arc<Pins>);
}

/// [`Pinning`] for the proxy and kernel forwarding, filtered by the hooks.
pub(crate) struct Pinned {
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) forwarding: Arc<Forwarding>,
    pub(crate) parts: Arc<dyn Parts>,
}

impl Pinning for Pinned {
    fn pin_changes(&self, limit: usize) -> Vec<(PinKey, Option<SocketAddr>)> {
        loop {
            let taken = self.data_plane.pin_changes(limit);
            let is_all = taken.len() < limit;
            let changes = self.parts.needs(taken);
            // An empty result would mean that no changes remain.
            if is_all || !changes.is_empty() {
                return changes;
            }
        }
    }

    fn pin_replacements(&self) -> Vec<Replacement> {
        self.data_plane.pin_replacements()
    }

    fn walked(&self) -> Option<u64> {
        // The forwarder gets each plan before the proxy does.
        (self.data_plane.walked()).filter(|generation| self.forwarding.forwarder.has_scanned(*generation))
    }

    fn set_pins(&self, pins: Arc<Pins>) {
        self.data_plane.set_pins(pins);
    }
}

/// Passes pins to the data plane in log order. The planner shares it, because a plan must not overtake the pins
/// committed before it.
#[derive(Clone)]
pub(crate) struct PinPublisher {
    data_plane: Arc<dyn Pinning>,
    index: Arc<Mutex<u64>>,
}

impl PinPublisher {
    pub(crate) fn new(data_plane: Arc<dyn Pinning>) -> PinPublisher {
        PinPublisher {
            data_plane,
            index: Arc::default(),
        }
    }

    /// Passes on a state's pins, unless newer ones have been passed already.
    pub(crate) fn hand_over(&self, applied: &Applied) {
        let mut index = self.index.lock().unwrap_or_else(PoisonError::into_inner);
        if *index < applied.index {
            *index = applied.index;
            self.data_plane.set_pins(Arc::new(applied.state.pins().clone()));
        }
    }
}

pub(crate) struct PinTask {
    pub(crate) consensus: Consensus,
    pub(crate) holder: Holder,
    pub(crate) publisher: PinPublisher,
    /// Signals pending pin changes in the data plane.
    pub(crate) wake: watch::Receiver<u64>,
    pub(crate) metrics: NodeMetrics,
}

/// A proposal in progress.
type InFlight = OptionFuture<BoxFuture<'static, Answer>>;

impl PinTask {
    /// Reconciles until `stop`.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.reconcile() => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }

    async fn reconcile(&mut self) {
        let mut core = Reconciler::new(self.holder);
        let mut applied = self.consensus.watch();
        let mut pins = Pins::default();
        let mut in_flight = InFlight::default();
        loop {
            self.wake.mark_unchanged();
            let now = applied.borrow_and_update().clone();
            let view = View::of(&now, &pins, self.holder);
            if now.state.pins().differ_from(&pins) {
                self.publisher.hand_over(&now);
            }
            pins = now.state.pins().clone();
            if let Some(ended) = core.handle_view(view, Instant::now()) {
                self.record(ended);
            }
            core.divide_table(&now.state, Instant::now());
            let all_taken = self.take_pin_changes(&mut core);
            for waited in core.take_waited() {
                self.metrics.pin_wait_seconds.record(waited);
            }
            self.metrics.pin_proposals_lost.increment(core.take_lost());
            let (needed, held) = core.stats();
            self.metrics.pins(needed, held, pins.len());
            self.metrics.evictions(pins.shed(), now.state.graces_dropped());
            self.metrics.kept(&now.state);
            if let Some(command) = core.next_command(Instant::now()) {
                in_flight = Some(self.propose(command)).into();
            }
            tokio::select! {
                changed = self.wake.changed() => if changed.is_err() { return },
                changed = applied.changed() => if changed.is_err() { return },
                Some(answer) = &mut in_flight => {
                    core.handle_answer(answer, Instant::now());
                    in_flight = InFlight::default();
                }
                () = until(core.poll_timeout()) => {}
                () = tokio::task::yield_now(), if !all_taken => {}
            }
        }
    }

    /// Drains the data plane's pin changes; `false` if more remain.
    fn take_pin_changes(&self, core: &mut Reconciler) -> bool {
        let data_plane = &self.publisher.data_plane;
        // Read these first: a scan queues its pins before it reports completion, and a replacement follows its change.
        let (walked, replacements) = (data_plane.walked(), data_plane.pin_replacements());
        let mut is_last = false;
        for _ in 0..STEPS {
            let changes = data_plane.pin_changes(STEP);
            is_last = changes.len() < STEP;
            core.handle_needs(changes, Instant::now());
            if is_last {
                walked.into_iter().for_each(|generation| core.handle_walked(generation));
                break;
            }
        }
        core.handle_replacements(replacements, Instant::now());
        is_last
    }

    fn propose(&self, command: Command) -> BoxFuture<'static, Answer> {
        let (consensus, metrics) = (self.consensus.clone(), self.metrics.clone());
        async move {
            let answer = answer_of(&consensus.propose(command).await);
            metrics.pin_proposal(matches!(answer, Answer::Committed { .. }));
            answer
        }
        .boxed()
    }

    fn record(&self, ended: Ended) {
        self.metrics.prepare_seconds.record(ended.took);
        if let Some(unpinned) = ended.passed_over {
            self.metrics.unpinned.increment(unpinned as u64);
            tracing::warn!(
                unpinned,
                after = %duration::format(ended.took),
                "the new generation was activated before this node's pins were committed; until they are, its \
                 sessions may change endpoint if it fails"
            );
        }
    }
}

fn answer_of(committed: &Result<guideway_consensus::Committed, ProposeError>) -> Answer {
    match committed {
        Ok(committed) => match &committed.outcome {
            Outcome::Refused(refusal) => {
                tracing::debug!(reason = %refusal, "pin batch rejected; retrying");
                Answer::Refused
            }
            Outcome::Done | Outcome::Object(_) | Outcome::NodeId(_) | Outcome::Together(_) => {
                Answer::Committed { index: committed.index }
            }
        },
        Err(error) => {
            tracing::debug!(%error, "failed to commit pin batch; retrying");
            Answer::Failed
        }
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
