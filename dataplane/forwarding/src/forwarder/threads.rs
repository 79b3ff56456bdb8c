//! The two threads of a forwarder, which end when it is dropped.
//!
//! One renews the program's lease, answers its events and sweeps the flow table. The other rereads interfaces and routes, which can block
//! on the kernel's rtnl lock, repairs the host, and clears unused tables. They and all callers share one lock, which is held for a slice of the table at most.
//! Packets never wait for it.

use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use guideway_netlink::Monitor;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::time::{ClockId, clock_gettime};

use super::{Forwarder, Shared, reporting};
use crate::engine::{Batch, Engine, Routes, Sweep, now};
use crate::lifetime::SECOND;
use crate::session::Observer;

/// The interval of the probes between nodes, which peers expect. The sweep shares their wake-up.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of sweeps and pulls while very many flows come. Until then each of them takes a half-open slot on every peer.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// The minimum number of sweep intervals between two full scans. A large table waits one for every `CENSUS_SLOTS` slots.
const CENSUS_SWEEPS: u32 = 25;
const CENSUS_SLOTS: u32 = 16_384;
/// The shortest time between two rounds of events.
const EVENT_INTERVAL: Duration = Duration::from_millis(10);
/// Without a program, host problems and expired traces are looked at this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
const LONGEST_SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// Without a renewal for this long, the program is about to take the process for dead (`ABANDONED_NS` in `bpf/fast_path.h`).
const STALL: i64 = 10 * SECOND;

impl Forwarder {
    /// While very many flows come, the short pause after which the peers should be pulled again. Does not block.
    pub fn busy_interval(&self) -> Option<Duration> {
        self.shared.busy_interval()
    }

    /// Whether the program may be passing all packets to the host, as after a long pause of the process. The host would reset the
    /// forwarded connections of any address that the node adds meanwhile. Does not block.
    pub fn is_stalled(&self) -> bool {
        now().saturating_sub(self.shared.renewed.load(Ordering::Acquire)) > STALL
    }
}

impl Shared {
    fn busy_interval(&self) -> Option<Duration> {
        self.is_busy.load(Ordering::Relaxed).then_some(BUSY_INTERVAL)
    }

    /// Waits for so long, and returns whether to go on.
    fn pause(&self, time: Duration) -> bool {
        let is_stopping = self.is_stopping.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self
            .stopped
            .wait_timeout_while(is_stopping, time, |is_stopping| !*is_stopping);
        !*waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Waits until the program is loaded, at most for [`IDLE_INTERVAL`].
    fn wait_for_program(&self) {
        let engine = self.engine();
        if engine.running.is_none() {
            let loaded = Arc::clone(&engine.loaded);
            drop(loaded.wait_timeout(engine, IDLE_INTERVAL));
        }
    }

    pub(super) fn run(&self, observer: &dyn Observer) {
        let (mut next_tick, mut next_sweep, mut until_census) = (Instant::now(), Instant::now(), CENSUS_SWEEPS);
        let mut pause = Duration::ZERO;
        while self.pause(pause) {
            self.with_reports(observer, Engine::handle_events);
            if Instant::now() >= next_sweep {
                let began = Instant::now();
                if began >= next_tick {
                    (next_tick, until_census) = (began + SWEEP_INTERVAL, until_census - 1);
                    self.tick();
                }
                let slots = self.sweep(observer, Sweep::new(until_census == 0), &mut next_tick);
                next_sweep = (began + self.busy_interval().unwrap_or(SWEEP_INTERVAL)).min(next_tick);
                if self.publish_scan(&self.engine()) {
                    observer.on_scanned();
                }
                let is_idle = self.engine().update_idleness();
                if self.is_idle.swap(is_idle, Ordering::AcqRel) && !is_idle {
                    observer.on_activity();
                }
                if until_census == 0 {
                    until_census = CENSUS_SWEEPS.max(slots / CENSUS_SLOTS);
                }
            }
            let events = (self.engine().running.as_ref())
                .and_then(|running| running.program.kernel.events.as_fd().try_clone_to_owned().ok());
            if events.is_none() {
                self.wait_for_program();
            }
            let tickles_due = self.engine().send_tickles();
            let until_tickles = tickles_due.map(|due| Duration::from_nanos((due - now()).try_into().unwrap_or(0)));
            let time = next_sweep.saturating_duration_since(Instant::now());
            let time = until_tickles.map_or(time, |until| time.min(until));
            pause = events.map_or(time, |events| {
                let timeout = Timespec::try_from(time).ok();
                let has_timed_out = poll(&mut [PollFd::new(&events, PollFlags::IN)], timeout.as_ref()) == Ok(0);
                // After a wait the pause would only cost a second wake-up. Without one it lets callers have the lock.
                if has_timed_out && time >= EVENT_INTERVAL {
                    Duration::ZERO
                } else {
                    EVENT_INTERVAL
                }
            });
        }
    }

    /// With millions of flows a sweep outlasts the program's lease, so the periodic work goes on between its slices. Returns the
    /// number of slots.
    fn sweep(&self, observer: &dyn Observer, mut sweep: Sweep, next_tick: &mut Instant) -> u32 {
        let is_parallel = self.busy_interval().is_some();
        reporting::in_batches(observer, is_parallel, |reporter| {
            while self.report_to(reporter, |engine| engine.sweep(&mut sweep)) {
                // The lock is not fair, and callers wait for it.
                thread::yield_now();
                if Instant::now() >= *next_tick {
                    self.report_to(reporter, Engine::handle_events);
                    self.tick();
                    *next_tick = Instant::now() + SWEEP_INTERVAL;
                }
            }
        });
        let is_busy = self.with_reports(observer, |engine| {
            (engine.running.as_ref()).is_some_and(|running| running.flows.is_busy())
        });
        self.is_busy.store(is_busy, Ordering::Relaxed);
        sweep.slots()
    }

    /// Updates what [`Forwarder::has_scanned`](super::Forwarder::has_scanned) reads, and returns whether that has advanced. Only the
    /// sweeping thread may call it, after the observer has had the sweep's pins.
    fn publish_scan(&self, engine: &Engine) -> bool {
        let generation = engine.scanned_generation();
        self.scanned.swap(generation, Ordering::AcqRel) < generation
    }

    fn tick(&self) {
        let mut engine = self.engine();
        let began = now();
        engine.tick();
        let renewed = if engine.running.is_some() { began } else { i64::MAX };
        self.renewed.store(renewed, Ordering::Release);
        (self.problems.lock().unwrap_or_else(PoisonError::into_inner)).clone_from(&engine.problems);
        let stale =
            (engine.running.as_mut()).map(|running| std::mem::take(&mut running.flows.handovers.stale_conntrack));
        let lost_addresses = std::mem::take(&mut engine.lost_addresses);
        drop(engine);
        // A client on the node has an IPv4 address that it connects to as its source too, and can send nothing once that has left.
        for address in lost_addresses {
            if let IpAddr::V4(address) = address
                && let Err(error) = guideway_netlink::abort_looped_connections(address)
            {
                tracing::debug!(%error, %address, "failed to abort the connections of local clients");
            }
        }
        // They would stay established for five days, and fill the table.
        if let Err(error) = guideway_netlink::forget_connections(&stale.unwrap_or_default()) {
            tracing::debug!(%error, "failed to delete conntrack entries");
        }
    }

    /// Writes a batch of tables without the lock, and returns with it.
    pub(super) fn with_tables(&self, select: impl FnOnce(&mut Engine) -> Option<Batch>) -> MutexGuard<'_, Engine> {
        let batch = select(&mut self.engine());
        let Some(mut batch) = batch else { return self.engine() };
        if let Err(error) = batch.write() {
            tracing::debug!(%error, "failed to write tables");
        }
        let mut engine = self.engine();
        engine.finish_tables(batch);
        engine
    }

    /// Surveys the host after each change that the kernel announces, and on a timer. Also retries what failed to be written.
    pub(super) fn follow_routes(&self) {
        let (mut monitor, mut pause, mut next_survey) = (None, Duration::ZERO, Instant::now());
        while self.pause(pause) {
            if self.engine().running.is_none() {
                self.wait_for_program();
                pause = Duration::ZERO;
                continue;
            }
            monitor = monitor.or_else(|| Monitor::open().ok());
            monitor.iter().for_each(Monitor::clear);
            let (started, is_due) = (thread_cpu_time(), Instant::now() >= next_survey);
            let found = if is_due { self.survey() } else { None };
            let has_surveyed = found.is_some();
            self.engine().repair_host(found);
            // With thousands of endpoints, a stream of changes takes at most a twentieth of a core, and the timer far less.
            let cost = thread_cpu_time() - started;
            let next = Instant::now() + (20 * cost).min(LONGEST_SURVEY_INTERVAL);
            if has_surveyed && monitor.is_some() {
                next_survey = Instant::now() + (500 * cost).min(LONGEST_SURVEY_INTERVAL);
            }
            drop(self.with_tables(Engine::retired_tables));
            let mut sources = vec![PollFd::new(&self.stop_event, PollFlags::IN)];
            sources.extend(monitor.iter().map(|monitor| PollFd::new(monitor, PollFlags::IN)));
            if poll(&mut sources, Timespec::try_from(SURVEY_INTERVAL).ok().as_ref()) != Ok(0) {
                next_survey = Instant::now();
            }
            pause = next.saturating_duration_since(Instant::now());
        }
    }

    /// Reads the interfaces and routes without the lock.
    fn survey(&self) -> Option<Routes> {
        let survey = self.engine().running.as_ref()?.program.routes.survey();
        survey()
            .inspect_err(|error| tracing::debug!(%error, "failed to read the routes"))
            .ok()
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
