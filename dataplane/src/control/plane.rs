//! The running data plane, as the node sees it.

mod cluster_limits;
mod external;
mod sessions;
mod traffic;
pub mod upgrade;
mod writer_leases;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use guideway_accounting::Accounting;
use guideway_plan::Plan;
use guideway_plan::ban::BanTable;
use guideway_plan::diagnosis::{Counts, Subject};
use guideway_plan::health::{CheckTarget, Ejection};
use guideway_plan::node::{BindFailure, BindResult, SocketKey};
use guideway_plan::pin::{PinKey, Pins, Replacement};
use guideway_plan::plan::Listener;
use rustix::io::Errno;

use crate::config::Config;
use crate::control::Control;
use crate::control::standby::Standby;
use crate::core::expiry::Timeouts;
use crate::core::selection::Sources;
use crate::core::stale;
use crate::io::abort::AbortOnPanic;
use crate::io::clock::Clock;
use crate::io::driver::{self, Running};
use crate::state::acme::AcmeChallenges;
use crate::state::affinity::{self, Affinity};
use crate::state::descriptors::{Descriptors, PER_SESSION};
use crate::state::desired_pins::Needs;
use crate::state::flows::Udp;
use crate::state::flows::replicas::FlowReplicas;
use crate::state::limits::SharedLimits;
use crate::state::{Budget, Inbox, Shared, WorkerCommand, WorkerHandle};
use crate::telemetry::metrics::node::NodeMetrics;
use crate::worker;

pub use crate::config::error::StartError;

pub use self::cluster_limits::ClusterLimits;
pub use self::external::ExternalReporter;
pub use self::sessions::Answer;
pub use self::writer_leases::LeaseTable;

/// Receives the data plane's notifications. Called from the data plane's control thread, one call at a time; a slow
/// observer delays binds, never sessions.
pub trait Observer: Send + Sync {
    /// The result of one or more binds changed; `binds` has every socket group of the current plan.
    fn binds_changed(&self, binds: &BTreeMap<SocketKey, BindResult>);
    /// Every worker runs the plan of this generation.
    fn plan_active(&self, generation: u64);
    /// [`DataPlane::pin_changes`] has changes. Called once until they are taken, and sometimes spuriously.
    fn pins_needed(&self) {}
    /// [`DataPlane::take_suspects`] has endpoints. Called once until they are taken.
    fn suspected(&self) {}
    /// The pin scan of this generation is complete; see [`DataPlane::walked`].
    fn walked(&self, _generation: u64) {}
    /// Asked before each attempt to bind. With a failure, that is reported instead of binding. Each port of a range is a listener.
    fn bind_refusal(&self, _listener: &Listener) -> Option<BindFailure> {
        None
    }
    /// Asked for each plan: the listeners that something else serves, and whose port the proxy must leave free. They count as bound.
    fn listeners_without_socket(&self) -> BTreeSet<SocketKey> {
        BTreeSet::new()
    }
    /// An attempt to bind has failed.
    fn bind_failed(&self, _listener: &Listener, _failure: &BindFailure) {}
}

/// Current session counts and plan generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataPlaneStats {
    /// Active sessions, UDP flows included.
    pub sessions: u64,
    /// Active UDP flows.
    pub flows: u64,
    /// The maximum number of sessions.
    pub capacity: u64,
    /// Generation of the plan that every worker runs; 0 before the first.
    pub generation: u64,
}

/// How sessions ended at shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownReport {
    /// Sessions alive when shutdown began that ended by themselves before the deadline.
    pub ended: u64,
    /// Sessions closed at the deadline with `node_shutdown`.
    pub closed: u64,
}

/// A running data plane. Dropping it shuts it down without waiting for sessions.
#[derive(Debug)]
pub struct DataPlane {
    shared: Arc<Shared>,
    control: Option<JoinHandle<ShutdownReport>>,
    heartbeat: Arc<AtomicU64>,
}

impl DataPlane {
    /// Starts the workers; nothing listens before a plan is applied.
    pub fn start(config: Config, observer: Arc<dyn Observer>) -> Result<DataPlane, StartError> {
        DataPlane::spawn(Arc::new(share(config)?), observer, None)
    }

    fn spawn(
        shared: Arc<Shared>,
        observer: Arc<dyn Observer>,
        standby: Option<Standby>,
    ) -> Result<DataPlane, StartError> {
        crate::control::capacity::announce(&shared);
        shared.size();
        let mut workers = Vec::new();
        for index in 0..shared.workers.len() {
            match worker::spawn(&shared, index) {
                Ok(worker) => workers.push(worker),
                Err(source) => {
                    shared.broadcast(|| WorkerCommand::Finish);
                    return Err(StartError::Resource {
                        what: "a worker thread",
                        source,
                    });
                }
            }
        }
        let mut control = Control::new(Arc::clone(&shared), observer, workers);
        control.standby = standby;
        let heartbeat = Arc::clone(&control.heartbeat);
        let control = std::thread::Builder::new().name("dataplane".into()).spawn(move || {
            let _guard = AbortOnPanic;
            control.run()
        });
        match control {
            Ok(control) => Ok(DataPlane {
                shared,
                control: Some(control),
                heartbeat,
            }),
            Err(source) => {
                shared.broadcast(|| WorkerCommand::Finish);
                Err(StartError::Resource {
                    what: "the control thread",
                    source,
                })
            }
        }
    }

    /// Grows once a second while the control thread runs. That thread aborts the process when a worker thread is stuck.
    pub fn heartbeat(&self) -> u64 {
        self.heartbeat.load(Ordering::Relaxed)
    }

    /// The UDP flows of this node and its peers. The caller carries their replication.
    pub fn flow_replicas(&self) -> Arc<FlowReplicas> {
        Arc::clone(&self.shared.replicas)
    }

    /// The I/O driver in use, and why it was selected.
    pub fn driver(&self) -> &Running {
        &self.shared.driver
    }

    /// Applies a plan. Returns at once; [`Observer::plan_active`] and [`Observer::binds_changed`] report when it has
    /// taken effect. Of plans applied faster than they take effect only the last one counts. Live TCP sessions are
    /// never touched; a listener that is gone accepts what is queued, then closes its sockets. UDP flows stay with
    /// their endpoint while it is in the pool, and end with their listener or route.
    pub fn apply(&self, plan: Arc<Plan>) {
        self.shared.inbox.request(|requests| {
            // A new plan invalidates the last scan.
            self.shared.walked.store(0, Ordering::Release);
            self.shared.is_plan_active.store(false, Ordering::Release);
            requests.plan = Some(plan);
        });
    }

    /// Whether every worker runs the latest plan, and [`DataPlane::binds`] has the results of its sockets.
    pub fn is_plan_active(&self) -> bool {
        self.shared.is_plan_active.load(Ordering::Acquire)
    }

    /// Replaces the pins that new UDP flows follow, and that overwrite affinity entries. They also identify [stale](crate::core::stale)
    /// flow entries.
    pub fn set_pins(&self, pins: Arc<Pins>) {
        let shared = &self.shared;
        let before = shared.pins.swap(Arc::clone(&pins));
        shared.pin_serial.store(pins.last_serial(), Ordering::Release);
        affinity::follow_pins(shared, &pins, &before);
        if stale::has_new_conflict(&pins, &before, shared.holder()) {
            shared.pin_conflicts.fetch_add(1, Ordering::Release);
            shared.workers.iter().for_each(WorkerHandle::wake);
        }
    }

    /// Replaces the clients whose new sessions are refused. Existing sessions are unaffected.
    pub fn set_bans(&self, bans: Arc<BanTable>) {
        self.shared.bans.store(bans);
    }

    /// Replaces the ACME validation requests that go to a responder instead of a listener.
    pub fn set_acme_challenges(&self, challenges: Option<AcmeChallenges>) {
        self.shared.acme.store(challenges.map(Arc::new));
    }

    /// Sets the locally unhealthy endpoints. Regardless of the cluster's health status, they get no new sessions while
    /// their pool has others. Existing sessions are unaffected.
    pub fn avoid(&self, unreached: impl IntoIterator<Item = CheckTarget>) {
        self.shared.avoided.store(Arc::new(unreached.into_iter().collect()));
        self.shared.ejections.watcher.notify();
    }

    /// Takes the health check targets that sessions failed to connect to since the last call. At most 320 are kept.
    pub fn take_suspects(&self) -> BTreeSet<CheckTarget> {
        let mut suspects = self.shared.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *suspects).members
    }

    /// The endpoints that this node's passive health checks have ejected.
    pub fn ejections(&self) -> Vec<Ejection> {
        self.shared.ejections.all(self.shared.clock.now())
    }

    /// Takes up to `max` changes to [`DataPlane::pin_needs`]: each key's latest endpoint, or `None` if it no longer
    /// needs a pin. A shorter result means that none are left. A pin that came and went between two calls is omitted.
    pub fn pin_changes(&self, max: usize) -> Vec<(PinKey, Option<SocketAddr>)> {
        self.shared.desired_pins.take_changes(max)
    }

    /// Takes the requests to move pinned clients, which belong to changes of [`DataPlane::pin_changes`].
    pub fn pin_replacements(&self) -> Vec<Replacement> {
        let mut replacements = self
            .shared
            .pin_replacements
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *replacements).into_values().collect()
    }

    /// The pins that this node needs: for UDP flows and client-IP affinity entries that a table would send elsewhere.
    pub fn pin_needs(&self) -> Vec<(PinKey, SocketAddr)> {
        self.shared.desired_pins.all()
    }

    /// The generation for which the pin scan is done, so that [`DataPlane::pin_needs`] is complete: the latest plan's
    /// prepared generation, or else its active one. `None` during the scan.
    pub fn walked(&self) -> Option<u64> {
        match self.shared.walked.load(Ordering::Acquire) {
            0 => None,
            generation => Some(generation),
        }
    }

    /// The result of each bind of the current plan.
    pub fn binds(&self) -> BTreeMap<SocketKey, BindResult> {
        self.shared.binds().clone()
    }

    /// Failure counts and their denominators, for each listener and route that has had sessions and that a worker still
    /// uses.
    pub fn failure_counts(&self) -> BTreeMap<Subject, Counts> {
        self.shared.accounting.failure_counts()
    }

    /// The routes whose TCP connections have mostly failed to be handed over lately, each with its last failure.
    pub fn failing_handovers(&self) -> BTreeMap<Subject, guideway_plan::session::HandoverFailure> {
        self.shared.handover_results.failing(self.shared.clock.now())
    }

    /// The proxied TCP connections of the listeners on each address. It asks no worker.
    pub fn connections_by_address(&self) -> BTreeMap<std::net::IpAddr, u64> {
        self.shared.guards.fair_share.connections_by_address()
    }

    /// Current session counts and plan generation.
    pub fn stats(&self) -> DataPlaneStats {
        DataPlaneStats {
            sessions: self.shared.sessions.load(Ordering::Relaxed),
            flows: self.shared.udp.flows.load(Ordering::Relaxed),
            capacity: self.shared.capacity.load(Ordering::Relaxed),
            generation: self.shared.generation.load(Ordering::Relaxed),
        }
    }

    /// Stops accepting, waits until every session has ended or `deadline` has passed, and closes the rest with
    /// `node_shutdown`. Blocks the caller.
    pub fn shutdown(mut self, deadline: Duration) -> ShutdownReport {
        self.stop(deadline)
    }

    fn stop(&mut self, deadline: Duration) -> ShutdownReport {
        let Some(control) = self.control.take() else {
            return ShutdownReport { ended: 0, closed: 0 };
        };
        self.shared.inbox.request(|requests| requests.shutdown = Some(deadline));
        // A control thread that panics aborts the process before it can be joined.
        control.join().unwrap_or(ShutdownReport { ended: 0, closed: 0 })
    }
}

impl Drop for DataPlane {
    fn drop(&mut self) {
        self.stop(Duration::ZERO);
    }
}

/// Validates the configuration and builds the shared state.
pub(crate) fn share(config: Config) -> Result<Shared, StartError> {
    share_with(config, Clock::start())
}

fn validate(config: &Config) -> Result<(), StartError> {
    if config.source_addresses.len() > usize::from(u8::MAX) {
        return Err(StartError::TooManySources {
            count: config.source_addresses.len(),
        });
    }
    for (field, timeout) in [
        ("connect_timeout", config.connect_timeout),
        ("handshake_timeout", config.handshake_timeout),
        ("idle_timeout", config.idle_timeout),
        ("udp_idle_timeout", config.udp_idle_timeout),
    ] {
        if timeout < Duration::from_millis(1) {
            return Err(StartError::ZeroTimeout { field });
        }
    }
    Ok(())
}

fn share_with(config: Config, clock: Clock) -> Result<Shared, StartError> {
    validate(&config)?;
    let resource = |what| {
        move |errno: Errno| StartError::Resource {
            what,
            source: errno.into(),
        }
    };
    let driver = driver::resolve(config.driver).map_err(|source| StartError::NoIoUring { source })?;
    let descriptors = descriptors(config.max_sessions);
    let workers = (0..config.threads.get())
        .map(|_| WorkerHandle::new())
        .collect::<Result<Vec<_>, _>>();
    let workers = workers.map_err(resource("an eventfd"))?;
    crate::telemetry::metrics::describe();
    let metrics = NodeMetrics::register();
    Ok(Shared {
        accounting: Arc::new(Accounting::new(&config.access_log).map_err(StartError::from_access_log)?),
        clock,
        timeouts: Timeouts {
            handshake: config.handshake_timeout,
            connect: config.connect_timeout,
            first_byte: None,
            idle: config.idle_timeout,
            write_stall: None,
            duration: None,
            hears_keepalive: true,
        },
        sources: Sources::new(&config.source_addresses),
        schedulers: Default::default(),
        driver,
        replicas: Arc::new(FlowReplicas::new(config.threads.get(), clock, metrics.clone())),
        metrics,
        sessions: AtomicU64::new(0),
        capacity: AtomicU64::new(0),
        descriptors,
        udp: Udp::new(config.threads.get()),
        pipes: Budget::new(config.max_pipes),
        buffers: Budget::new(config.max_buffer_bytes),
        workers,
        credentials: Mutex::default(),
        generation: AtomicU64::new(0),
        is_plan_active: false.into(),
        walked: AtomicU64::new(0),
        pins: ArcSwap::from_pointee(Pins::default()),
        pin_serial: AtomicU64::new(0),
        pin_conflicts: AtomicU64::new(0),
        pin_replacements: Mutex::default(),
        desired_pins: Needs::default(),
        bans: ArcSwap::default(),
        writer_leases: ArcSwap::default(),
        acme: None.into(),
        avoided: ArcSwap::default(),
        suspects: Mutex::default(),
        ejections: Arc::default(),
        external: std::sync::OnceLock::new(),
        kernel: std::sync::OnceLock::new(),
        affinity: Affinity::new(config.max_affinity_entries),
        guards: SharedLimits::new(config.max_sources, config.identity.0),
        binds: Mutex::default(),
        inbox: Inbox::default(),
        idle_warnings: Default::default(),
        handover_results: Default::default(),
        config,
    })
}

/// Creates the file descriptor budget, and warns if it is too small for `max_sessions`.
fn descriptors(max_sessions: Option<usize>) -> Descriptors {
    let descriptors = Descriptors::of_this_process();
    let possible = descriptors.room() / PER_SESSION;
    if let Some(sessions) = max_sessions
        && sessions as u64 > possible
    {
        tracing::warn!(
            sessions,
            possible,
            "the session limit needs more file descriptors than RLIMIT_NOFILE allows"
        );
    }
    descriptors
}
