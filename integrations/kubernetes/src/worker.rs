//! Mirrors one source during one Raft term.
//!
//! The worker owns the source's watchers and status patches, which end with it. It may be aborted at any point, because each Raft entry
//! leaves a valid state and its successor compares both sides again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use guideway_resources::ObjectKey;
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::{KubernetesEndpoints, KubernetesSource};
use guideway_state::state::Applied;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::cache::{Cache, Failure, WATCHED_KINDS, Watch};
use crate::client::Client;
use crate::metrics::Gauges;
use crate::report;
use crate::selection::{Desired, Problem, Selection, select};
use crate::status_writer::StatusWriter;
use crate::watcher::{Update, Watcher};
use crate::writer::Writer;

/// Events that may wait for the worker. When the queue is full, the watchers stop reading.
const QUEUE: usize = 1024;

/// The interval of retries, and the shortest between two writes of the source's status.
const TICK: Duration = Duration::from_secs(1);

const PATCH_RETRY: Duration = Duration::from_secs(10);

struct Worker {
    source: Arc<KubernetesSource>,
    client: Client,
    writer: Writer,
    statuses: StatusWriter,
    cache: Cache,
    watchers: BTreeMap<Watch, AbortHandle>,
    tasks: JoinSet<()>,
    sender: mpsc::Sender<Update>,
    gauges: Gauges,
    /// When the oldest event that is not reconciled yet was received.
    waiting_since: Option<Instant>,
    lag: Option<Duration>,
    reported_at: Option<Instant>,
    /// Whether a report was skipped because the previous one was too recent.
    owes_report: bool,
}

/// Runs until it is aborted.
pub(crate) async fn run(
    source: Arc<KubernetesSource>,
    client: Client,
    writer: Writer,
    applied: watch::Receiver<Applied>,
) {
    let (sender, updates) = mpsc::channel(QUEUE);
    let mut worker = Worker {
        gauges: Gauges::new(&source.metadata.name),
        statuses: StatusWriter::new(client.clone()),
        source,
        client,
        writer,
        cache: Cache::default(),
        watchers: BTreeMap::new(),
        tasks: JoinSet::new(),
        sender,
        waiting_since: None,
        lag: None,
        reported_at: None,
        owes_report: false,
    };
    worker.start_watch(Watch::Connection);
    for kind in WATCHED_KINDS {
        worker.start_watch(Watch::All(kind));
    }
    if worker.source.spec.endpoints != KubernetesEndpoints::Pod {
        worker.start_watch(Watch::Nodes);
    }
    Box::pin(worker.serve(updates, applied)).await;
}

impl Worker {
    async fn serve(&mut self, mut updates: mpsc::Receiver<Update>, mut applied: watch::Receiver<Applied>) {
        let (mut ticks, mut patch_retries) = (interval(TICK), interval(PATCH_RETRY));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        patch_retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut reconciled, mut reconsidered, mut is_unfinished) = (0, 0, false);
        loop {
            let is_due = tokio::select! {
                Some(update) = updates.recv() => {
                    self.receive(update, &mut updates);
                    true
                }
                // After a failure the next tick retries, or the failed entry itself would trigger a pass.
                Ok(()) = applied.changed() => !is_unfinished && self.writer.state().revision() != reconciled,
                () = self.statuses.drive() => true,
                _ = patch_retries.tick() => self.statuses.retry(),
                _ = ticks.tick() => {
                    self.set_lag_gauge();
                    let revision = self.writer.state().revision();
                    let has_changed = std::mem::replace(&mut reconsidered, revision) != revision;
                    if has_changed && let Err(error) = self.writer.reconsider() {
                        tracing::debug!(source = %self.source.metadata.name, %error, "dry run of refused objects failed");
                    }
                    has_changed || is_unfinished || self.owes_report || self.source.spec.disconnect
                }
            };
            if is_due {
                reconciled = self.writer.state().revision();
                let result = self.reconcile().await;
                is_unfinished = result.is_err();
                if let Err(error) = result {
                    tracing::warn!(source = %self.source.metadata.name, %error, "failed to write mirrored objects; retrying");
                }
            }
        }
    }

    /// Takes all queued events, so that one pass covers them.
    fn receive(&mut self, first: Update, updates: &mut mpsc::Receiver<Update>) {
        let queued = std::iter::from_fn(|| updates.try_recv().ok()).take(QUEUE);
        for (watch, event, received) in std::iter::once(first).chain(queued) {
            self.waiting_since.get_or_insert(received);
            self.cache.update(&watch, event);
        }
    }

    async fn reconcile(&mut self) -> Result<(), String> {
        let state = self.writer.state();
        let selection = select(&self.source, &self.cache, &state, &|key| {
            self.writer.refusal(key).is_some()
        });
        self.watch_only(&selection.watched);
        // Otherwise a Gateway could be written before its new certificate.
        if self.cache.is_pending() {
            let is_disconnected = self.cache.failures().any(|(watch, _)| *watch == Watch::Connection);
            return if is_disconnected {
                self.report(&selection).await
            } else {
                Ok(())
            };
        }
        let changes = self.writer.changes(&state, &selection);
        let has_changes = !changes.is_empty() || !selection.obsolete.is_empty();
        let obsolete = if self.writer.put(changes).await? {
            selection.obsolete.clone()
        } else {
            // The stored version of a refused object may still need some of them.
            select(&self.source, &self.cache, &self.writer.state(), &|key| {
                self.writer.refusal(key).is_some()
            })
            .obsolete
        };
        self.writer.delete(obsolete).await?;
        if let Some(since) = self.waiting_since.take().filter(|_| has_changes) {
            self.lag = Some(since.elapsed());
        }
        self.statuses
            .update(&self.source, &self.cache, &selection, &self.writer);
        self.report(&selection).await
    }

    async fn report(&mut self, selection: &Selection) -> Result<(), String> {
        self.owes_report = self.reported_at.is_some_and(|time| time.elapsed() < TICK);
        if self.owes_report {
            return Ok(());
        }
        let (checks, objects) = self.assess(selection);
        let lag = self.lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
        if self.writer.report(checks, objects, lag).await? {
            self.reported_at = Some(Instant::now());
        }
        Ok(())
    }

    /// The conditions and the number of mirrored objects. Also sets the gauges.
    fn assess(&self, selection: &Selection) -> (Vec<report::Check>, u64) {
        // A kind that has disappeared from under its mirrored objects is a fault.
        let is_used = |watch: &Watch| selection.objects.keys().any(|key| Watch::of(key) == *watch);
        let (absent, watches): (Vec<_>, Vec<(&Watch, &Failure)>) =
            (self.cache.failures()).partition(|(watch, failure)| watch.is_absent(failure) && !is_used(watch));
        let absent: Vec<String> = absent.iter().map(|(watch, _)| watch.name()).collect();
        let writes: Vec<(&ObjectKey, &Failure)> = self.statuses.failures().collect();
        let mut rejected: Vec<(&ObjectKey, &Problem)> = Vec::new();
        for (key, desired) in &selection.objects {
            match desired {
                Desired::Reject(problem) => rejected.push((key, problem)),
                Desired::Store(_) | Desired::Keep => {
                    rejected.extend(self.writer.refusal(key).map(|problem| (key, problem)))
                }
            }
        }
        let objects = selection.objects.len() - rejected.len();
        let is_connected = !watches.iter().any(|(watch, _)| **watch == Watch::Connection);
        self.gauges.connected.set(f64::from(u8::from(is_connected)));
        self.gauges.objects.set(objects as f64);
        self.gauges.rejected.set(rejected.len() as f64);
        self.gauges.failing.set(watches.len() as f64);
        let mut checks = report::checks(&watches, &absent, &writes, &rejected);
        if self.source.spec.disconnect {
            let failing = watches.iter().filter(|(_, failure)| failure.code != Some(404)).count();
            checks.push(report::status_cleared(failing, self.statuses.outdated()));
        }
        (checks, objects as u64)
    }

    fn set_lag_gauge(&self) {
        let status = self.writer.status();
        let mut conditions = status.conditions.iter();
        let stale =
            conditions.find(|found| found.condition_type == report::SYNCED && found.status == ConditionStatus::False);
        self.gauges.lag.set(match stale {
            Some(stale) => (self.writer.now().unix_seconds - stale.last_transition_time.unix_seconds) as f64,
            None => self
                .lag
                .max(self.waiting_since.map(|since| since.elapsed()))
                .unwrap_or_default()
                .as_secs_f64(),
        });
    }

    /// Starts and stops the watches of single Secrets and ConfigMaps.
    fn watch_only(&mut self, wanted: &BTreeSet<ObjectKey>) {
        self.watchers.retain(|watch, task| {
            let is_unused = matches!(watch, Watch::One(key) if !wanted.contains(key));
            if is_unused {
                task.abort();
                self.cache.remove_watch(watch);
            }
            !is_unused
        });
        while self.tasks.try_join_next().is_some() {}
        for key in wanted {
            self.start_watch(Watch::One(key.clone()));
        }
    }

    fn start_watch(&mut self, watch: Watch) {
        if self.watchers.contains_key(&watch) {
            return;
        }
        self.cache.add_watch(watch.clone());
        let watcher = Watcher {
            client: self.client.clone(),
            source: Arc::clone(&self.source),
            watch: watch.clone(),
            updates: self.sender.clone(),
        };
        self.watchers.insert(watch, self.tasks.spawn(watcher.run()));
    }
}
