//! The task that sends probes.
//!
//! One task lives in [`Prober::run`], and below it one for each probe under way, at most [`Config::at_once`]. They hold a
//! socket each and end with the timeout of their check; ending them earlier resets a connection and loses a result. The
//! schedule is shared: who asks for opinions takes its lock for a moment.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use guideway_model::health::{LastProbe, Opinion, Watched};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::core::schedule::{Finding, Found, Schedule, Turn};
use crate::metrics::Metrics;
use crate::probe::{self, Sockets, Sources};

/// A probe that is sent this much after it was due is late.
const LATE: Duration = Duration::from_millis(100);

/// Probes that become due within this time are sent together: waking for each would cost as much as sending it.
const TICK: Duration = Duration::from_millis(10);

/// What probes are sent with.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Where they come from.
    pub sources: Sources,
    /// Spreads them in time: another one on each node.
    pub seed: u64,
    /// Under way at once, at most; what is due beyond that waits, and `guideway_health_checks_late_total` counts it.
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

struct Inner {
    sockets: Sockets,
    schedule: Mutex<Schedule>,
    /// Targets have changed, or one is to be hurried.
    wake: Notify,
    /// Counts changes of opinions.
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
                wake: Notify::new(),
                changed: watch::channel(0).0,
                metrics,
            }),
        }
    }

    /// Probes these and no others from now on; what is known of those that stay is kept.
    pub fn set_targets<'a>(&self, targets: impl IntoIterator<Item = &'a Watched>) {
        self.schedule().set_targets(targets, Instant::now());
        self.inner.sockets.fit(self.targets());
        self.inner.wake.notify_one();
        self.tell();
    }

    /// Something speaks against these endpoints: they are probed as soon as may be.
    pub fn hurry<'a>(&self, endpoints: impl IntoIterator<Item = &'a Watched>) {
        let now = Instant::now();
        let mut schedule = self.schedule();
        endpoints.into_iter().for_each(|watched| schedule.hurry(watched, now));
        drop(schedule);
        self.inner.wake.notify_one();
    }

    /// Changes with every change of an opinion.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.changed.subscribe()
    }

    /// What this node finds of an endpoint; `None` while it does not know.
    pub fn opinion(&self, watched: &Watched) -> Option<Opinion> {
        self.schedule().opinion(watched)
    }

    /// What the last probe of an endpoint came to; `None` before the first is over.
    pub fn last(&self, watched: &Watched) -> Option<LastProbe> {
        let Finding { at, took, found } = self.schedule().last(watched)?.clone();
        let (passed, reason) = match found {
            Found::Passed => (true, String::new()),
            Found::Failed(reason) | Found::Nothing(reason) => (false, reason),
        };
        Some(LastProbe {
            passed,
            reason,
            took_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// How many endpoints are probed, each once for each of its checks.
    pub fn targets(&self) -> usize {
        let [targets, _] = self.schedule().figures();
        targets
    }

    /// Endpoints that are down for this node.
    pub fn down(&self) -> BTreeMap<Watched, Opinion> {
        self.schedule().down()
    }

    /// Sends probes for ever; dropping it resets those under way, whose endpoints are not probed again: a prober runs once.
    pub async fn run(&self) {
        let mut under_way = JoinSet::new();
        let mut tick = Instant::now();
        loop {
            if tick.elapsed() >= TICK {
                tick = Instant::now();
            }
            let next = self.start_due(tick, &mut under_way);
            let next = next.map_or(tick + Duration::from_secs(3600), |due| due.max(tick + TICK));
            tokio::select! {
                Some(done) = under_way.join_next() => {
                    let more = std::iter::from_fn(|| under_way.try_join_next());
                    // A probe that panics takes the prober along: its endpoint would never be probed again.
                    let done = std::iter::once(done).chain(more).map(|done| match done {
                        Ok(done) => done,
                        Err(error) => std::panic::resume_unwind(error.into_panic()),
                    });
                    self.finish(done.collect());
                }
                () = tokio::time::sleep_until(next.into()) => {}
                () = self.inner.wake.notified() => {}
            }
        }
    }

    /// Sends what was due at `tick`; gives when there is more.
    fn start_due(&self, tick: Instant, under_way: &mut JoinSet<(Turn, Found)>) -> Option<Instant> {
        let now = Instant::now();
        let mut schedule = self.schedule();
        while schedule.next_due().is_some_and(|due| due <= tick)
            && let Some(turn) = schedule.start(now)
        {
            if turn.late > LATE {
                self.inner.metrics.late();
            }
            let inner = Arc::clone(&self.inner);
            under_way.spawn(async move {
                let found = probe::send(&turn.watched, &inner.sockets).await;
                (turn, found)
            });
        }
        self.inner
            .metrics
            .figures(schedule.figures(), self.inner.sockets.spare());
        schedule.next_due()
    }

    fn finish(&self, done: Vec<(Turn, Found)>) {
        let now = Instant::now();
        let mut schedule = self.schedule();
        let mut changed = false;
        for (turn, found) in done {
            self.inner.metrics.probed(&turn.watched, &found);
            if schedule.finish(&turn, found, now) {
                changed = true;
                log(&turn.watched, schedule.opinion(&turn.watched));
            }
        }
        drop(schedule);
        if changed {
            self.tell();
        }
    }

    fn tell(&self) {
        let checked = || self.schedule().targets().cloned().collect();
        self.inner.metrics.down(self.down().keys(), checked);
        self.inner.changed.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// The schedule is whole at every moment, so a panic elsewhere leaves nothing half done.
    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.inner.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn log(watched: &Watched, opinion: Option<Opinion>) {
    let (endpoint, check) = (watched.endpoint, watched.check.probe.word());
    match opinion {
        Some(Opinion { up: true, .. }) => {
            tracing::info!(%endpoint, check, "health check passed: endpoint is UP on this node")
        }
        Some(Opinion { up: false, reason }) => {
            tracing::warn!(%endpoint, check, reason, "health check failed: endpoint is DOWN on this node");
        }
        None => {}
    }
}
