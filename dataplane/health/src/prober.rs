//! The task that sends probes.
//!
//! [`Prober::run`] spawns one task per probe, up to [`Config::at_once`], except for TCP handshakes that complete at once. Each
//! task owns a socket and ends within its check's
//! timeout; aborting it only resets the connection and loses the result. Status queries briefly lock the shared
//! schedule.

mod agents;
mod tasks;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_plan::health::{Check, CheckTarget, LastProbe, LocalHealth, Probe};
use tokio::sync::{Notify, watch};

use self::agents::Agents;
use self::tasks::Tasks;
use crate::Credentials;
use crate::core::schedule::{Finding, Found, Schedule, Turn};
use crate::metrics::Metrics;
use crate::probe::handshakes::Handshake;
use crate::probe::{self, Sockets, Sources};

/// A probe that is sent this much after it was due is late.
const LATE: Duration = Duration::from_millis(100);

/// Probes due within one tick are batched, because a wakeup costs as much as a probe.
const TICK: Duration = Duration::from_millis(10);

/// The most probes that are started without letting other tasks run, which takes about 2 ms.
const BATCH: usize = 64;

/// Prober configuration.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Source addresses.
    pub sources: Sources,
    /// Seed for jitter. It should differ between nodes.
    pub seed: u64,
    /// Maximum number of probes in flight. Namespaces share them fairly. Further ones wait, and are counted in `guideway_health_checks_late_total`.
    pub at_once: usize,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            sources: Sources::default(),
            seed: 0,
            at_once: 1024,
        }
    }
}

/// Probes endpoints. Clones share everything.
#[derive(Clone)]
pub struct Prober {
    inner: Arc<Inner>,
}

/// The credentials of each check that uses Secrets, or why they cannot be read.
type CredentialsByCheck = BTreeMap<Arc<Check>, Result<Arc<Credentials>, String>>;

struct Inner {
    sockets: Sockets,
    schedule: Mutex<Schedule>,
    /// The probes that were due before this time and had to wait have been counted as late.
    counted_until: Mutex<Instant>,
    agents: Agents,
    credentials: Mutex<CredentialsByCheck>,
    /// Notified when targets change or a probe is expedited.
    wake: Notify,
    /// Incremented when a local health status changes, or a server begins or ceases to be full.
    changed: watch::Sender<u64>,
    metrics: Metrics,
}

impl Prober {
    /// A prober without targets, that does nothing until it is run.
    pub fn new(config: Config) -> Prober {
        let metrics = Metrics::register();
        metrics.capacity(config.at_once);
        Prober {
            inner: Arc::new(Inner {
                sockets: Sockets::new(config.sources),
                schedule: Mutex::new(Schedule::new(config.seed, config.at_once)),
                counted_until: Mutex::new(Instant::now()),
                agents: Agents::new(config),
                credentials: Mutex::default(),
                wake: Notify::new(),
                changed: watch::channel(0).0,
                metrics,
            }),
        }
    }

    /// [`Prober::set_namespaced_targets`] with one namespace for all.
    pub fn set_targets<'a>(&self, targets: impl IntoIterator<Item = &'a CheckTarget>) {
        self.set_namespaced_targets(targets.into_iter().map(|watched| (watched, "")));
    }

    /// Replaces the targets, each with the namespace whose share of the slots it uses. Existing ones keep their state,
    /// and the probes of removed ones are cancelled.
    pub fn set_namespaced_targets<'a>(&self, targets: impl IntoIterator<Item = (&'a CheckTarget, &'a str)>) {
        let targets: Vec<(&CheckTarget, &str)> = targets.into_iter().collect();
        self.inner.agents.set_targets(&targets);
        self.schedule().set_namespaced_targets(targets, Instant::now());
        self.inner.sockets.resize(self.targets());
        self.inner.wake.notify_one();
        self.publish();
    }

    /// Replaces the credentials of the checks that use Secrets. The probes of a check with an error fail with that error.
    pub fn set_credentials(&self, credentials: BTreeMap<Arc<Check>, Result<Arc<Credentials>, String>>) {
        *self.inner.credentials.lock().unwrap_or_else(PoisonError::into_inner) = credentials;
    }

    /// Probes these suspect endpoints as soon as possible.
    pub fn hurry<'a>(&self, endpoints: impl IntoIterator<Item = &'a CheckTarget>) {
        let now = Instant::now();
        let mut schedule = self.schedule();
        endpoints.into_iter().for_each(|watched| schedule.hurry(watched, now));
        drop(schedule);
        self.inner.wake.notify_one();
    }

    /// The number of probes and agent polls of each namespace that are late, and still wait for a slot. This also
    /// counts those probes in `guideway_health_checks_late_total`, which would otherwise miss one that never starts.
    pub fn overdue(&self) -> BTreeMap<String, usize> {
        let Some(time) = Instant::now().checked_sub(LATE) else {
            return BTreeMap::new();
        };
        let mut overdue = self.inner.agents.overdue(time);
        let schedule = self.schedule();
        let counted_until = std::mem::replace(&mut *self.inner.counted_until(), time);
        for (namespace, due) in schedule.overdue(time) {
            *overdue.entry(namespace.to_owned()).or_default() += 1;
            if due >= counted_until {
                self.inner.metrics.late();
            }
        }
        overdue
    }

    /// Subscribes to changes of local health status.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.changed.subscribe()
    }

    /// The endpoint's local health status, or `None` while it is unknown.
    pub fn local_health(&self, watched: &CheckTarget) -> Option<LocalHealth> {
        let probed = self.schedule().local_health(watched);
        self.inner.agents.local_health(watched, probed)
    }

    /// The endpoint's last probe result; `None` until the first completes.
    pub fn last(&self, watched: &CheckTarget) -> Option<LastProbe> {
        let schedule = self.schedule();
        let Finding { at, took, found } = schedule.last(watched)?.clone();
        let (passed, reason) = match found {
            Found::Passed => (true, String::new()),
            Found::Full(reason) => (schedule.local_health(watched).is_none_or(|health| health.up), reason),
            Found::Failed(reason) | Found::Unreachable(reason) | Found::Nothing(reason) => (false, reason),
        };
        Some(LastProbe {
            passed,
            reason,
            took_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// Opens and closes one TCP connection from the probes' source address, outside the schedule.
    ///
    /// # Errors
    /// Why the connection failed.
    pub async fn connect_once(&self, endpoint: SocketAddr, timeout_ms: u64) -> Result<(), String> {
        let check = Arc::new(Check {
            timeout_ms,
            probe: Probe::Tcp(Vec::new()),
            ..Check::passive()
        });
        match probe::send(
            &CheckTarget { endpoint, check },
            &self.inner.sockets,
            &Credentials::default(),
        )
        .await
        {
            Found::Passed => Ok(()),
            Found::Failed(reason) | Found::Unreachable(reason) | Found::Full(reason) | Found::Nothing(reason) => {
                Err(reason)
            }
        }
    }

    /// Logs in to a database from `source`, outside the schedule. Returns the server's message and the remedy if it refuses that address.
    ///
    /// # Errors
    /// The attempt shows neither.
    pub async fn refusal(&self, watched: &CheckTarget, source: SocketAddr) -> Result<Option<String>, String> {
        let credentials = self
            .inner
            .credentials_of(&watched.check)
            .map_err(|_| "its Secret cannot be read")?;
        Box::pin(probe::refusal::find(
            watched,
            source,
            &self.inner.sockets,
            &credentials.unwrap_or_default(),
        ))
        .await
    }

    /// How many endpoints are probed, each once for each of its checks.
    pub fn targets(&self) -> usize {
        let [targets, _] = self.schedule().stats();
        targets
    }

    /// Endpoints that are down for this node.
    pub fn down(&self) -> BTreeMap<CheckTarget, LocalHealth> {
        let mut down = self.votes();
        down.retain(|_, opinion| !opinion.up);
        down
    }

    /// The status of the endpoints that are down for this node or have an agent.
    pub fn votes(&self) -> BTreeMap<CheckTarget, LocalHealth> {
        let mut votes = self.schedule().down();
        for watched in self.inner.agents.targets() {
            if let Some(opinion) = self.local_health(&watched) {
                votes.insert(watched, opinion);
            }
        }
        votes
    }

    /// The status of the endpoints whose servers are full, with their answers.
    pub fn full(&self) -> BTreeMap<CheckTarget, LocalHealth> {
        let schedule = self.schedule();
        let full = Vec::from_iter(
            schedule
                .full()
                .map(|(watched, reason)| (watched.clone(), reason.to_owned())),
        );
        drop(schedule);
        let with_status = full.into_iter().map(|(watched, reason)| {
            let health = LocalHealth {
                full: Some(reason),
                ..self.local_health(&watched).unwrap_or_else(LocalHealth::undecided)
            };
            (watched, health.bounded())
        });
        with_status.collect()
    }

    /// Sends probes until dropped. Call it only once: dropping it aborts the probes in flight, and their endpoints are
    /// never rescheduled.
    pub async fn run(&self) {
        tokio::join!(self.run_probes(), self.inner.agents.run(|| self.publish()));
    }

    /// Boxed, so that it is compiled in this crate instead of the caller's.
    fn run_probes(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            let mut in_flight = Tasks::new();
            let mut tick = Instant::now();
            loop {
                if tick.elapsed() >= TICK {
                    tick = Instant::now();
                }
                let next = self.start_due(tick, &mut in_flight);
                if next.is_some_and(|due| due <= tick) {
                    tokio::task::yield_now().await;
                    self.finish(in_flight.take_finished());
                    continue;
                }
                let next = next.map_or(tick + Duration::from_secs(3600), |due| due.max(tick + TICK));
                tokio::select! {
                    Some(done) = in_flight.finished() => self.finish(done),
                    () = tokio::time::sleep_until(next.into()) => {}
                    () = self.inner.wake.notified() => {}
                }
            }
        })
    }

    /// Starts a batch of the probes due at `tick`. Returns the next due time.
    fn start_due(&self, tick: Instant, in_flight: &mut Tasks<Found>) -> Option<Instant> {
        let now = Instant::now();
        let mut schedule = self.schedule();
        let uncounted = now.saturating_duration_since(*self.inner.counted_until());
        let mut started = Vec::new();
        while started.len() < BATCH && schedule.next_due().is_some_and(|due| due <= tick) {
            started.extend(schedule.start(now));
        }
        started.retain(|probe| schedule.is_in_flight(probe));
        drop(schedule);
        let (mut handshakes, mut done) = (Vec::new(), Vec::new());
        for probe in started {
            if probe.late > LATE && probe.late <= uncounted {
                self.inner.metrics.late();
            }
            if probe.watched.check.is_only_handshake() {
                match Handshake::start(&probe.watched, &self.inner.sockets) {
                    Ok(handshake) => handshakes.push((probe, handshake)),
                    Err(found) => done.push((probe, found)),
                }
                continue;
            }
            let (inner, watched) = (Arc::clone(&self.inner), probe.watched.clone());
            in_flight.spawn(probe, async move {
                match inner.credentials_of(&watched.check) {
                    Ok(credentials) => {
                        let none = Credentials::default();
                        probe::send(&watched, &inner.sockets, credentials.as_deref().unwrap_or(&none)).await
                    }
                    Err(found) => found,
                }
            });
        }
        let are_established = Handshake::are_established(handshakes.iter().map(|(_, handshake)| handshake));
        for ((probe, handshake), is_established) in handshakes.into_iter().zip(are_established) {
            if is_established {
                done.push((probe, handshake.pass(&self.inner.sockets)));
            } else {
                let inner = Arc::clone(&self.inner);
                in_flight.spawn(probe, async move { handshake.finish(&inner.sockets).await });
            }
        }
        self.finish(done);
        let schedule = self.schedule();
        in_flight.abort_cancelled(&schedule);
        self.inner.metrics.stats(schedule.stats(), self.inner.sockets.pooled());
        schedule.next_due()
    }

    fn finish(&self, done: Vec<(Turn, Found)>) {
        let now = Instant::now();
        let mut schedule = self.schedule();
        let mut changed = false;
        self.inner.metrics.probed(&done);
        for (probe, result) in done {
            // Only a failure changes this.
            let was_unreachable = (result != Found::Passed).then(|| schedule.is_unreachable(&probe.watched));
            let was_full = schedule.full_reason(&probe.watched).is_some();
            if schedule.finish(&probe, result, now) {
                changed = true;
                log(&probe.watched, schedule.local_health(&probe.watched));
            }
            changed |= was_unreachable.is_some_and(|was| was != schedule.is_unreachable(&probe.watched));
            let full_reason = schedule.full_reason(&probe.watched);
            if full_reason.is_some() != was_full {
                changed = true;
                log_full(&probe.watched, full_reason);
            }
        }
        drop(schedule);
        if changed {
            self.publish();
        }
    }

    fn publish(&self) {
        let (down, schedule) = (self.down(), self.schedule());
        let down = down.keys().map(|watched| (watched, schedule.namespace(watched)));
        self.inner.metrics.down(down, || schedule.targets().cloned().collect());
        drop(schedule);
        self.inner.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Ignores poisoning, because the schedule is always consistent.
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.inner.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn counted_until(&self) -> MutexGuard<'_, Instant> {
        self.counted_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` for a check without Secrets. The error is the probe's result.
    fn credentials_of(&self, check: &Check) -> Result<Option<Arc<Credentials>>, Found> {
        if check.options.secrets.is_none() {
            return Ok(None);
        }
        match self
            .credentials
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(check)
        {
            Some(found) => found.clone().map(Some).map_err(Found::Failed),
            None => Err(Found::Nothing("the check's Secrets have not been read yet".to_owned())),
        }
    }
}

fn log(watched: &CheckTarget, opinion: Option<LocalHealth>) {
    let (endpoint, check) = (watched.endpoint, watched.check.type_name());
    match opinion {
        Some(LocalHealth { up: true, .. }) => {
            tracing::info!(%endpoint, check, "health check passed: endpoint is UP on this node")
        }
        Some(LocalHealth { up: false, reason, .. }) => {
            tracing::warn!(%endpoint, check, reason, "health check failed: endpoint is DOWN on this node");
        }
        None => {}
    }
}

fn log_full(watched: &CheckTarget, reason: Option<&str>) {
    let endpoint = watched.endpoint;
    let check = watched.check.type_name();
    match reason {
        Some(reason) => tracing::warn!(%endpoint, check, reason, "endpoint is full, and keeps its health status"),
        None => tracing::info!(%endpoint, check, "endpoint is no longer full"),
    }
}
