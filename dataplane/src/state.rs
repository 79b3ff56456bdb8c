//! State that the workers and the control thread share.

pub(crate) mod accepted;
pub(crate) mod acme;
pub(crate) mod affinity;
mod buffers;
pub(crate) mod descriptors;
pub(crate) mod desired_pins;
mod fair_set;
pub(crate) mod flows;
pub(crate) mod handover_results;
pub(crate) mod inspect;
pub(crate) mod limits;
pub(crate) mod schedulers;
mod unhealthy;
pub(crate) mod upgrade;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use guideway_accounting::handover::KernelForwarding;
use guideway_accounting::{Accounting, ExternalSessions};
use guideway_plan::Plan;
use guideway_plan::ban::BanTable;
use guideway_plan::health::CheckTarget;
use guideway_plan::lease::WriterLeases;
use guideway_plan::node::{BindResult, SocketKey};
use guideway_plan::pin::{Holder, PinKey, Pins, Replacement};
use guideway_plan::plan::ListenerName;
use rustix::event::EventfdFlags;

use crate::config::Config;
use crate::core::desired_pins::Move;
use crate::core::expiry::Timeouts;
use crate::core::plan_change::PlanChange;
use crate::core::selection::Sources;
use crate::io::clock::Clock;
use crate::io::driver::Running;
use crate::state::accepted::AcceptedQueue;
use crate::state::affinity::Affinity;
use crate::state::descriptors::{Descriptors, PER_FLOW, PER_SESSION};
use crate::state::desired_pins::Needs;
use crate::state::fair_set::{FairSet, IdleWarnings};
use crate::state::flows::Udp;
use crate::state::flows::replicas::FlowReplicas;
use crate::state::inspect::QueryRequest;
use crate::state::limits::SharedLimits;
use crate::state::schedulers::Schedulers;
use crate::state::unhealthy::UnhealthySet;
use crate::telemetry::ejections::Ejections;
use crate::telemetry::metrics::node::NodeMetrics;
use crate::tls::credentials::Credentials;

/// State shared by all threads. Mutable parts are touched at most once per session.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) clock: Clock,
    /// Defaults for sessions without a policy.
    pub(crate) timeouts: Timeouts,
    pub(crate) sources: Sources,
    pub(crate) driver: Running,
    pub(crate) metrics: NodeMetrics,
    pub(crate) accounting: Arc<Accounting>,
    /// Active sessions over all workers.
    pub(crate) sessions: AtomicU64,
    pub(crate) capacity: AtomicU64,
    pub(crate) descriptors: Descriptors,
    pub(crate) udp: Udp,
    pub(crate) replicas: Arc<FlowReplicas>,
    /// Splice pipes that exist.
    pub(crate) pipes: Budget,
    /// Bytes that wait for slow receivers; see [`Shared::take_buffer`].
    pub(crate) buffers: Budget,
    /// One for each worker.
    pub(crate) workers: Vec<WorkerHandle>,
    /// The credentials of the plan last sent to the workers.
    pub(crate) credentials: Mutex<Arc<Credentials>>,
    /// Generation that every worker runs.
    pub(crate) generation: AtomicU64,
    /// Whether the latest plan has taken effect.
    pub(crate) is_plan_active: AtomicBool,
    /// The generation whose pin scan is complete; 0 if none.
    pub(crate) walked: AtomicU64,
    /// The cluster's pins.
    pub(crate) pins: ArcSwap<Pins>,
    /// [`Pins::last_serial`], stored after `pins`.
    pub(crate) pin_serial: AtomicU64,
    /// The number of updates that brought a new conflict with this node's pins.
    pub(crate) pin_conflicts: AtomicU64,
    pub(crate) desired_pins: Needs,
    /// At most one for each affinity entry.
    pub(crate) pin_replacements: Mutex<BTreeMap<PinKey, Replacement>>,
    pub(crate) bans: ArcSwap<BanTable>,
    pub(crate) writer_leases: ArcSwap<WriterLeases>,
    /// Set while ACME challenges are pending.
    pub(crate) acme: ArcSwapOption<acme::AcmeChallenges>,
    /// Locally unhealthy endpoints, which get no new sessions while others are available.
    pub(crate) avoided: ArcSwap<UnhealthySet>,
    /// Endpoints that sessions could not connect to since they were last taken.
    pub(crate) suspects: Mutex<FairSet<CheckTarget>>,
    /// Passive health checks.
    pub(crate) ejections: Arc<Ejections>,
    pub(crate) affinity: Affinity,
    pub(crate) schedulers: Schedulers,
    pub(crate) guards: SharedLimits,
    pub(crate) external: std::sync::OnceLock<std::sync::Weak<dyn ExternalSessions>>,
    pub(crate) kernel: std::sync::OnceLock<std::sync::Weak<dyn KernelForwarding>>,
    pub(crate) binds: Mutex<BTreeMap<SocketKey, BindResult>>,
    pub(crate) inbox: Inbox,
    pub(crate) idle_warnings: IdleWarnings,
    pub(crate) handover_results: handover_results::HandoverResults,
}

impl Shared {
    /// The result of each bind of the current plan.
    pub(crate) fn binds(&self) -> MutexGuard<'_, BTreeMap<SocketKey, BindResult>> {
        self.binds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn kernel_forwarding(&self) -> Option<Arc<dyn KernelForwarding>> {
        self.kernel.get()?.upgrade()
    }

    /// The TLS credentials of the latest plan.
    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Builds the TLS credentials of a plan before it is sent to the workers.
    pub(crate) fn renew_credentials(&self, plan: &Plan) {
        let renewed = Arc::new(self.credentials().renewed(plan));
        *self.credentials.lock().unwrap_or_else(PoisonError::into_inner) = renewed;
    }

    /// Recomputes the session capacity.
    pub(crate) fn size(&self) {
        self.descriptors.measure(&self.workers);
        let capacity = match self.config.max_sessions {
            Some(sessions) => sessions as u64,
            None => self.descriptors.room() / PER_SESSION,
        };
        self.capacity.store(capacity, Ordering::Relaxed);
        self.metrics.capacity.set(u32::try_from(capacity).unwrap_or(u32::MAX));
        let flows = u32::try_from(capacity.saturating_mul(2)).unwrap_or(u32::MAX);
        self.metrics.flows_capacity.set(flows);
    }

    /// Reserves capacity and file descriptors for a TCP session.
    pub(crate) fn reserve_session(&self) -> Admission {
        self.reserve(PER_SESSION, self.udp.flows.load(Ordering::Acquire))
    }

    /// Reserves capacity and a file descriptor for a UDP flow, which counts as half a session.
    pub(crate) fn reserve_flow(&self) -> Admission {
        let flows = self.udp.flows.fetch_add(1, Ordering::AcqRel);
        let admission = self.reserve(PER_FLOW, flows);
        if admission != Admission::Granted {
            self.udp.flows.fetch_sub(1, Ordering::AcqRel);
        }
        admission
    }

    fn reserve(&self, descriptors: u64, flows: u64) -> Admission {
        let limited = self.config.max_sessions.is_some();
        let sessions = self.sessions.fetch_add(1, Ordering::AcqRel);
        // Counted in file descriptors: two per TCP session, one per flow.
        let wanted = (2 * sessions).saturating_sub(flows) + descriptors;
        let admission = if limited && wanted > self.capacity.load(Ordering::Relaxed).saturating_mul(2) {
            Admission::Full
        } else if self.descriptors.reserve(descriptors) {
            Admission::Granted
        } else {
            Admission::Shortage
        };
        if admission != Admission::Granted {
            self.sessions.fetch_sub(1, Ordering::AcqRel);
        }
        admission
    }

    /// How many more descriptors sessions may have, under the descriptor limit and under `max_sessions`.
    pub(crate) fn free_descriptors(&self) -> u64 {
        let spare = self.descriptors.spare();
        self.config.max_sessions.map_or(spare, |max| {
            let sessions = self.sessions.load(Ordering::Relaxed);
            let used = (2 * sessions).saturating_sub(self.udp.flows.load(Ordering::Relaxed));
            spare.min((max as u64).saturating_mul(2).saturating_sub(used))
        })
    }

    /// Releases a TCP session's reservation.
    pub(crate) fn release_session(&self) {
        self.descriptors.release(PER_SESSION);
        self.sessions.fetch_sub(1, Ordering::AcqRel);
    }

    /// Releases a UDP flow's reservation.
    pub(crate) fn release_flow(&self) {
        self.descriptors.release(PER_FLOW);
        self.udp.flows.fetch_sub(1, Ordering::AcqRel);
        self.sessions.fetch_sub(1, Ordering::AcqRel);
    }

    /// Whether a Ban keeps a client from a listener.
    pub(crate) fn is_banned(&self, listener: &ListenerName, client: SocketAddr) -> bool {
        self.bans.load().is_banned(listener, client.ip())
    }

    /// This node's identity as a pin holder.
    pub(crate) fn holder(&self) -> Holder {
        let (node, incarnation) = self.config.identity;
        Holder { node, incarnation }
    }

    /// Where a key is pinned to.
    pub(crate) fn pinned(&self, key: &PinKey) -> Option<SocketAddr> {
        self.pins.load().get(key)
    }

    /// Whether any node, including a lost one, pins the key to another endpoint.
    pub(crate) fn is_disputed(&self, key: &PinKey, endpoint: SocketAddr) -> bool {
        self.pins.load().is_disputed(key, endpoint)
    }

    /// Records a request to move a pinned client.
    pub(crate) fn replace_pin(&self, replacement: Replacement) {
        self.desired_pins.prefer(&replacement);
        let mut replacements = self.pin_replacements.lock().unwrap_or_else(PoisonError::into_inner);
        if replacements.insert(replacement.key, replacement).is_none() && replacements.len() == 1 {
            drop(replacements);
            self.inbox.request(|requests| requests.pins_needed = true);
        }
    }

    /// Records a change to the desired pins.
    pub(crate) fn update_pin(&self, change: Move) {
        if self.desired_pins.change(change) {
            self.inbox.request(|requests| requests.pins_needed = true);
        }
    }

    /// Requests an early health check after a failed connect.
    pub(crate) fn suspect(&self, namespace: &str, suspect: CheckTarget) {
        let mut suspects = self.suspects.lock().unwrap_or_else(PoisonError::into_inner);
        if suspects.insert(namespace, suspect) && suspects.members.len() == 1 {
            drop(suspects);
            self.inbox.request(|requests| requests.suspected = true);
        }
    }

    pub(crate) fn broadcast(&self, command: impl Fn() -> WorkerCommand) {
        for worker in &self.workers {
            worker.send(command());
        }
    }
}

/// Whether one more session may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Granted,
    /// There are no descriptors left.
    Shortage,
    /// `max_sessions` is reached.
    Full,
}

/// A command to a worker.
#[derive(Debug)]
pub(crate) enum WorkerCommand {
    /// Run this plan; listeners that are not in it are closed.
    Plan(Arc<PlanChange>),
    /// Accept on these sockets of a group.
    Listen(SocketKey, Vec<OwnedFd>),
    /// Run a session query.
    Inspect(QueryRequest),
    /// Take a step of an in-place upgrade.
    Upgrade(upgrade::UpgradeCommand),
    /// Close every listener and take no new session.
    Quiesce,
    /// Close every session with `node_shutdown` and end.
    Finish,
}

/// A worker's command queue, heartbeat and plan progress. It is written every round, so it is aligned against false
/// sharing.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct WorkerHandle {
    commands: Mutex<Vec<WorkerCommand>>,
    has_commands: AtomicBool,
    pub(crate) accepted: AcceptedQueue,
    pub(crate) wake: OwnedFd,
    heartbeat: AtomicU64,
    plans_taken: AtomicU64,
    plans_scanned: AtomicU64,
    /// Descriptors of the worker's sessions.
    held: AtomicU64,
    held_by_flows: AtomicU64,
    record_bytes: AtomicU64,
}

impl WorkerHandle {
    pub(crate) fn new() -> Result<WorkerHandle, rustix::io::Errno> {
        Ok(WorkerHandle {
            commands: Mutex::default(),
            has_commands: AtomicBool::new(false),
            accepted: AcceptedQueue::default(),
            wake: rustix::event::eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?,
            heartbeat: AtomicU64::new(0),
            plans_taken: AtomicU64::new(0),
            plans_scanned: AtomicU64::new(0),
            held: AtomicU64::new(0),
            held_by_flows: AtomicU64::new(0),
            record_bytes: AtomicU64::new(0),
        })
    }

    /// Queues a command and wakes the worker. The queue stays short, because the control thread waits for each plan to
    /// be applied and queries wait for their reply.
    pub(crate) fn send(&self, command: WorkerCommand) {
        self.commands
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(command);
        self.has_commands.store(true, Ordering::Relaxed);
        // The write fails only if the eventfd is saturated, and then the worker wakes anyway.
        rustix::io::write(&self.wake, &1u64.to_ne_bytes()).ok();
    }

    /// Wakes the worker to check for commands and handed-over datagrams.
    pub(crate) fn wake(&self) {
        // The write fails only if the eventfd is saturated, and then the worker wakes anyway.
        rustix::io::write(&self.wake, &1u64.to_ne_bytes()).ok();
    }

    /// A hint that commands are queued. A busy worker sees it one round before the wake-up event.
    pub(crate) fn has_commands(&self) -> bool {
        self.has_commands.load(Ordering::Relaxed)
    }

    /// Takes the queued commands, oldest first.
    pub(crate) fn take_commands(&self) -> Vec<WorkerCommand> {
        self.has_commands.store(false, Ordering::Relaxed);
        let mut count = [0; 8];
        // Fails if an earlier read consumed this wake-up.
        rustix::io::read(&self.wake, &mut count).ok();
        std::mem::take(&mut *self.commands.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn beat(&self) {
        self.heartbeat.store(
            self.heartbeat.load(Ordering::Relaxed).wrapping_add(1),
            Ordering::Relaxed,
        );
    }

    pub(crate) fn heartbeat(&self) -> u64 {
        self.heartbeat.load(Ordering::Relaxed)
    }

    pub(crate) fn set_tcp_descriptors(&self, descriptors: u64) {
        self.held.store(descriptors, Ordering::Relaxed);
    }

    pub(crate) fn tcp_descriptors(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    pub(crate) fn set_udp_descriptors(&self, descriptors: u64) {
        self.held_by_flows.store(descriptors, Ordering::Relaxed);
    }

    /// Publishes the memory used by session and flow records.
    pub(crate) fn set_record_bytes(&self, bytes: usize) {
        self.record_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn record_bytes(&self) -> u64 {
        self.record_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed) + self.held_by_flows.load(Ordering::Relaxed)
    }

    /// Acknowledges a plan command.
    pub(crate) fn plan_taken(&self) {
        self.plans_taken.fetch_add(1, Ordering::Release);
    }

    /// The number of plans that the worker has applied.
    pub(crate) fn plans_taken(&self) -> u64 {
        self.plans_taken.load(Ordering::Acquire)
    }

    /// Marks the last applied plan as scanned; returns `false` if it already was.
    pub(crate) fn mark_plan_scanned(&self) -> bool {
        let taken = self.plans_taken.load(Ordering::Relaxed);
        // Written by this thread alone, and read by it in each round.
        let new = self.plans_scanned.load(Ordering::Relaxed) != taken;
        if new {
            self.plans_scanned.store(taken, Ordering::Release);
        }
        new
    }

    /// The value of `plans_taken` at the last completed scan.
    pub(crate) fn plans_scanned(&self) -> u64 {
        self.plans_scanned.load(Ordering::Acquire)
    }
}

/// Pending requests to the control thread.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The newest plan that was not taken yet.
    pub(crate) plan: Option<Arc<Plan>>,
    /// Shut down, with this long for sessions to end.
    pub(crate) shutdown: Option<Duration>,
    /// Pin changes are pending.
    pub(crate) pins_needed: bool,
    /// Suspect endpoints are pending.
    pub(crate) suspected: bool,
    /// A worker has signalled progress.
    pub(crate) notified: bool,
}

/// The control thread's mailbox.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    requests: Mutex<Requests>,
    changed: Condvar,
}

impl Inbox {
    pub(crate) fn request(&self, change: impl FnOnce(&mut Requests)) {
        change(&mut self.requests.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_one();
    }

    /// Runs `act` under the lock unless a plan is pending; returns whether it ran.
    pub(crate) fn unless_planned(&self, act: impl FnOnce()) -> bool {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let free = requests.plan.is_none();
        if free {
            act();
        }
        free
    }

    /// Wakes the control thread.
    pub(crate) fn notify(&self) {
        self.request(|requests| requests.notified = true);
    }

    /// Waits up to `timeout` for a request or a wake-up.
    pub(crate) fn wait(&self, timeout: Duration) -> Requests {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = |requests: &mut Requests| {
            let quiet = !requests.notified && !requests.pins_needed && !requests.suspected;
            quiet && requests.plan.is_none() && requests.shutdown.is_none()
        };
        let (mut requests, _) = self
            .changed
            .wait_timeout_while(requests, timeout, idle)
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *requests)
    }
}

/// A resource budget shared by the workers.
#[derive(Debug)]
pub(crate) struct Budget {
    used: AtomicUsize,
    limit: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Budget {
        Budget {
            used: AtomicUsize::new(0),
            limit,
        }
    }

    /// Takes one unit if the limit allows.
    pub(crate) fn try_take_one(&self) -> bool {
        let taken = self.used.fetch_add(1, Ordering::Relaxed) < self.limit;
        if !taken {
            self.release(1);
        }
        taken
    }

    /// Takes `amount`, beyond the limit if need be.
    pub(crate) fn take(&self, amount: usize) {
        self.used.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn release(&self, amount: usize) {
        self.used.fetch_sub(amount, Ordering::Relaxed);
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.used() >= self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_enforces_its_limit() {
        let budget = Budget::new(2);
        assert!(budget.try_take_one() && budget.try_take_one());
        assert!(!budget.try_take_one() && budget.is_spent());
        budget.release(1);
        assert!(!budget.is_spent() && budget.try_take_one());
    }
}
