//! The running data plane, as the node sees it.

mod external;
pub mod handover;
mod sessions;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use guideway_accounting::Accounting;
use guideway_model::Plan;
use guideway_model::diagnosis::{Counts, Subject};
use guideway_model::health::{Ejection, Watched};
use guideway_model::node::{BindResult, SocketKey};
use guideway_model::pin::{PinKey, Pins};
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
use crate::state::affinity::Affinity;
use crate::state::descriptors::{Descriptors, OF_SESSION};
use crate::state::desired_pins::Needs;
use crate::state::flows::Udp;
use crate::state::limits::SharedLimits;
use crate::state::{Budget, Inbox, Shared, WorkerCommand, WorkerHandle};
use crate::telemetry::metrics::node::NodeMetrics;
use crate::worker;

pub use crate::config::error::StartError;

pub use self::external::ExternalReporter;
pub use self::sessions::Answer;

/// Is told what changes in the data plane. Called from the data plane's control thread, one call at a time; a slow
/// observer delays binds, never sessions.
pub trait Observer: Send + Sync {
    /// The result of one or more binds changed; `binds` has every socket group of the current plan.
    fn binds_changed(&self, binds: &BTreeMap<SocketKey, BindResult>);
    /// Every relay thread runs the plan of this generation.
    fn plan_active(&self, generation: u64);
    /// There are changes for [`DataPlane::pin_changes`] to take. Said once until they are taken, and now and then in vain.
    fn pins_needed(&self) {}
    /// There are endpoints for [`DataPlane::take_suspects`] to take. Said once until they are taken.
    fn suspected(&self) {}
    /// Everything alive has been looked at for the tables of this generation: see [`DataPlane::walked`].
    fn walked(&self, _generation: u64) {}
}

/// Figures of the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Live sessions, UDP flows included.
    pub sessions: u64,
    /// Live UDP flows.
    pub flows: u64,
    /// Sessions at most.
    pub capacity: u64,
    /// Generation of the plan that every relay thread runs; 0 before the first.
    pub generation: u64,
}

/// What became of the sessions at shutdown.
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
    /// Starts the threads; nothing listens before a plan is applied.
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
        for seat in 0..shared.seats.len() {
            match worker::spawn(&shared, seat) {
                Ok(worker) => workers.push(worker),
                Err(source) => {
                    shared.order_all(|| WorkerCommand::Finish);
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
                shared.order_all(|| WorkerCommand::Finish);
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

    /// Which driver carries the sessions, and why that one.
    pub fn driver(&self) -> &Running {
        &self.shared.driver
    }

    /// Makes `plan` the plan. Returns at once; [`Observer::plan_active`] and [`Observer::binds_changed`] tell when it has
    /// taken effect. Of plans applied faster than they take effect only the last one counts. Live TCP sessions
    /// are never touched; a listener that is gone accepts what is queued, then closes its sockets. UDP flows stay with
    /// their endpoint while it is in the pool, and end with their listener or route.
    pub fn apply(&self, plan: Arc<Plan>) {
        self.shared.inbox.ask(|requests| {
            // What was walked so far was walked under another plan.
            self.shared.walked.store(0, Ordering::Release);
            requests.plan = Some(plan);
        });
    }

    /// Makes these the pins that new UDP flows and affinity entries are looked up in, from the next one on. They also show
    /// which flow entries are [stale](crate::core::stale).
    pub fn set_pins(&self, pins: Arc<Pins>) {
        let shared = &self.shared;
        let before = shared.pins.swap(Arc::clone(&pins));
        shared.pin_serial.store(pins.last_serial(), Ordering::Release);
        if stale::has_new_conflict(&pins, &before, shared.holder()) {
            shared.pin_conflicts.fetch_add(1, Ordering::Release);
            shared.seats.iter().for_each(WorkerHandle::rouse);
        }
    }

    /// Makes these the endpoints that get no new session from this node while their pool has others: it does not reach them,
    /// whatever the cluster agrees on. Sessions that live are not touched.
    pub fn avoid(&self, unreached: impl IntoIterator<Item = Watched>) {
        self.shared.avoided.store(Arc::new(unreached.into_iter().collect()));
    }

    /// Takes the endpoints, each under its check, that sessions of this node could not connect to since the last call; at most
    /// 256 are kept until then.
    pub fn take_suspects(&self) -> BTreeSet<Watched> {
        let mut suspects = self.shared.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *suspects)
    }

    /// Endpoints that get no new session from this node for what its sessions met there, while their pool has others.
    pub fn ejections(&self) -> Vec<Ejection> {
        self.shared.ejections.all(self.shared.clock.now())
    }

    /// Takes at most `most` changes of what [`DataPlane::pin_needs`] gives: of each key the newest endpoint, or `None` if
    /// it needs no pin any more. Fewer than `most` mean that there are no more at this moment. A key whose need has come
    /// and gone since the last call is not among them.
    pub fn pin_changes(&self, most: usize) -> Vec<(PinKey, Option<SocketAddr>)> {
        self.shared.needs.take_changes(most)
    }

    /// Where this node needs keys to go that a table would send elsewhere: its UDP flows under 5-tuple affinity, and its
    /// entries of client-IP affinity.
    pub fn pin_needs(&self) -> Vec<(PinKey, SocketAddr)> {
        self.shared.needs.all()
    }

    /// The generation for which every flow and affinity entry has been looked at, so that [`DataPlane::pin_needs`] has all that
    /// its tables ask for: that which is prepared in the plan that was applied last, or if none is, the active one. `None`
    /// while the look is not over.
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

    /// What went wrong so far, and out of how much, for every listener and route that has had sessions under the present plan.
    /// Of those that no relay thread has any more nothing is told.
    pub fn symptoms(&self) -> BTreeMap<Subject, Counts> {
        self.shared.accounting.failure_counts()
    }

    /// Figures of the moment.
    pub fn figures(&self) -> Figures {
        Figures {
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
        self.shared.inbox.ask(|requests| requests.shutdown = Some(deadline));
        // A control thread that panics aborts the process before it can be joined.
        control.join().unwrap_or(ShutdownReport { ended: 0, closed: 0 })
    }
}

impl Drop for DataPlane {
    fn drop(&mut self) {
        self.stop(Duration::ZERO);
    }
}

/// Checks the configuration and makes what the threads share.
pub(crate) fn share(config: Config) -> Result<Shared, StartError> {
    share_with(config, Clock::start())
}

fn share_with(config: Config, clock: Clock) -> Result<Shared, StartError> {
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
    let resource = |what| {
        move |errno: Errno| StartError::Resource {
            what,
            source: errno.into(),
        }
    };
    let driver = driver::resolve(config.driver).map_err(|source| StartError::NoIoUring { source })?;
    let descriptors = descriptors(config.max_sessions);
    let seats = (0..config.threads.get())
        .map(|_| WorkerHandle::new())
        .collect::<Result<Vec<_>, _>>();
    let seats = seats.map_err(resource("an eventfd"))?;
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
        metrics,
        sessions: AtomicU64::new(0),
        capacity: AtomicU64::new(0),
        descriptors,
        udp: Udp::new(config.threads.get()),
        pipes: Budget::new(config.max_pipes),
        buffers: Budget::new(config.max_buffer_bytes),
        seats,
        credentials: Mutex::default(),
        generation: AtomicU64::new(0),
        walked: AtomicU64::new(0),
        pins: ArcSwap::from_pointee(Pins::default()),
        pin_serial: AtomicU64::new(0),
        pin_conflicts: AtomicU64::new(0),
        needs: Needs::default(),
        avoided: ArcSwap::default(),
        suspects: Mutex::default(),
        ejections: Arc::default(),
        external: std::sync::OnceLock::new(),
        affinity: Affinity::new(config.max_affinity_entries),
        guards: SharedLimits::new(config.max_sources),
        binds: Mutex::default(),
        inbox: Inbox::default(),
        idle_warnings: Default::default(),
        config,
    })
}

/// The process's descriptors, with a word if fewer sessions than wanted fit in.
fn descriptors(max_sessions: Option<usize>) -> Descriptors {
    let descriptors = Descriptors::of_this_process();
    let possible = descriptors.room() / OF_SESSION;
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
