//! Compiles the applied state into plans for the data plane.
//!
//! One task owns the last plan and works on a blocking thread, since compiling may take milliseconds that other tasks
//! of the runtime need. States that arrive while it works are coalesced by the watch: only the newest is compiled. It
//! ends when the stop signal fires; a plan that is then being compiled is still handed over.
//!
//! Whether a plan has [forwarding loops](loops) also depends on which addresses and ports the nodes have, so while it
//! could have one, it is checked again every [`LOOP_CHECK_INTERVAL`]. Which endpoints are [forbidden](Forbidden)
//! depends on this node's addresses, and is checked again when its routes change.

mod loops;
mod startup;
mod statistics;
mod yielding;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use guideway_consensus::{Consensus, Sealing};
use guideway_dataplane::DataPlane;
use guideway_plan::diagnosis::{advice, explain};
use guideway_plan::{NodeId, Plan};
use guideway_resources::sealing::{Sealer, SealerError};
use guideway_state::plan::Means;
use guideway_state::state::Applied;
use guideway_state::{State, plan};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio::time::MissedTickBehavior;

pub(crate) use self::loops::Loops;
pub(crate) use self::startup::StartupReporter;
use self::yielding::Yielder;
use crate::controllers::health::{OwnVerdicts, with_own_verdicts};
use crate::controllers::own_sockets::{OwnSockets, Refused};
use crate::controllers::pins::PinPublisher;
use crate::data_path::own_addresses::{Forbidden, Restrictions};
use crate::data_path::{CurrentPlan, LeasePublisher};
use crate::parts::Parts;
use crate::system::routing::RouteChanges;
use crate::telemetry::metrics::NodeMetrics;
use guideway_system::text::duration;

const LOOP_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A plan waits this long for a slow disk.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Follows the applied state.
pub(crate) struct Planner {
    consensus: Consensus,
    applied: watch::Receiver<Applied>,
    own_verdicts: watch::Receiver<OwnVerdicts>,
    data_plane: Arc<DataPlane>,
    pins: PinPublisher,
    leases: LeasePublisher,
    current_plan: CurrentPlan,
    metrics: NodeMetrics,
    parts: Arc<dyn Parts>,
    sealing: Sealing,
    own: OwnSockets,
    /// Endpoints that are management sockets, each with the configuration key.
    refused: Refused,
    restrictions: Restrictions,
    forbidden: Forbidden,
    route_changes: RouteChanges,
    node: NodeId,
    /// The forwarding loops that are broken in the current plan.
    loops: watch::Sender<Arc<Loops>>,
    /// The loops or the forbidden endpoints have changed, although the plan may not have.
    is_outdated: bool,
    /// The cluster level of the last plan.
    level: u32,
    previous: Option<Arc<Plan>>,
    /// The state that `previous` was compiled from.
    previous_state: Option<Arc<State>>,
    /// No endpoint of `previous` uses a management port.
    is_clear: bool,
    /// Threads for building tables. Cached, because the lookup reads several files.
    threads: NonZeroUsize,
}

impl Planner {
    pub(crate) fn new(
        (consensus, applied, own_verdicts): (Consensus, watch::Receiver<Applied>, watch::Receiver<OwnVerdicts>),
        data_plane: Arc<DataPlane>,
        (pins, leases): (PinPublisher, LeasePublisher),
        current_plan: CurrentPlan,
        metrics: NodeMetrics,
        (parts, sealing, own): (Arc<dyn Parts>, Sealing, OwnSockets),
    ) -> Planner {
        Planner {
            node: consensus.node_id(),
            consensus,
            applied,
            own_verdicts,
            data_plane,
            pins,
            leases,
            current_plan,
            metrics,
            parts,
            sealing,
            own,
            refused: Refused::new(),
            restrictions: Restrictions::default(),
            forbidden: Forbidden::default(),
            route_changes: RouteChanges::subscribe(),
            loops: watch::Sender::default(),
            is_outdated: false,
            level: 0,
            previous: None,
            previous_state: None,
            is_clear: false,
            threads: available_parallelism().unwrap_or(NonZeroUsize::MIN),
        }
    }

    /// The forwarding loops that are broken in the plan that this node serves.
    pub(crate) fn loops(&self) -> watch::Receiver<Arc<Loops>> {
        self.loops.subscribe()
    }

    /// Compiles the newest state, hands the plan over and returns its log index. The data plane applies it afterwards.
    /// An error is a panic of the compiler.
    pub(crate) async fn activate(&mut self) -> Result<u64, JoinError> {
        let applied = self.applied.borrow_and_update().clone();
        let index = applied.index;
        let (previous, data_plane) = (self.previous.clone(), self.data_plane.clone());
        let (pins, leases) = (self.pins.clone(), self.leases.clone());
        let (metrics, parts) = (self.metrics.clone(), self.parts.clone());
        let sealing = ReportedSealing(self.sealing.clone());
        let (own, was_clear, threads) = (self.own.clone(), self.is_clear, self.threads);
        let (node, restrictions) = (self.node, Restrictions::of(&applied.state));
        let is_outdated = self.take_outdated(applied.state.level(), &restrictions);
        let (consensus, own_verdicts) = (self.consensus.clone(), self.own_verdicts.borrow_and_update().clone());
        let loop_free = previous.clone().filter(|_| !self.loops.borrow().is_possible());
        let previous_state = self.previous_state.replace(Arc::clone(&applied.state));
        let work = move || {
            previous_state.inspect(|before| statistics::reset_created(&data_plane, before, &applied.state));
            let started = Instant::now();
            let yielder = Yielder::default();
            let means = Means {
                threads,
                pause: &|| yielder.yield_now(),
            };
            let plan = Arc::new(plan::compile_opened(
                &with_own_verdicts(&applied.state, own_verdicts),
                previous.as_deref(),
                means,
                &sealing,
            ));
            record_compilation(&metrics, &applied.state, started);
            // Most state changes, including pins, leave the plan unchanged. Skip those: applying a plan scans every
            // session.
            if previous.as_ref() == Some(&plan) && !is_outdated {
                return (plan, None);
            }
            let built = plan.tables_built(previous.as_deref());
            metrics.plan_tables_built.increment(built as u64);
            metrics.plan_generation.set(gauge_value(plan.generation));
            tracing::debug!(
                index = applied.index,
                generation = plan.generation,
                listeners = plan.listeners.len(),
                tables_built = built,
                elapsed = %duration::format(started.elapsed()),
                "plan sent to the data plane"
            );
            if consensus.is_witness() {
                // It compiles the plan only for its API.
                data_plane.apply(Arc::new(Plan::new(plan.generation, plan.seed, Vec::new())));
                return (plan, None);
            }
            sync_commit_index(&consensus);
            // The pins that keep sessions through this change were committed before it.
            pins.hand_over(&applied);
            leases.follow(&applied);
            let is_clear = !own.have_port_in(&plan, previous.as_deref().filter(|_| was_clear));
            let (served, refused) = if is_clear {
                (plan.clone(), Refused::new())
            } else {
                own.refuse(plan.clone())
            };
            let loops = Loops::find(&plan, loop_free.as_deref(), &applied.state, node);
            let forbidden = restrictions.on_this_node().forbidden_in(&plan);
            data_plane.apply(parts.serve(loops.break_in(forbidden.reject_in(served))));
            (plan, Some((refused, forbidden, is_clear, loops)))
        };
        let (plan, handed_over) = tokio::task::spawn_blocking(work).await?;
        if let Some((refused, forbidden, is_clear, loops)) = handed_over {
            self.is_clear = is_clear;
            self.log_refused(refused, forbidden);
            self.publish_loops(loops);
        }
        self.current_plan.set(plan.clone(), index);
        self.previous = Some(plan);
        Ok(index)
    }

    /// Whether even an unchanged plan must be handed over again. The forwarder refuses some routes below a level.
    fn take_outdated(&mut self, level: u32, restrictions: &Restrictions) -> bool {
        let is_outdated = self.is_outdated || self.level != level || self.restrictions != *restrictions;
        (self.is_outdated, self.level, self.restrictions) = (false, level, restrictions.clone());
        is_outdated
    }

    /// Logs each newly rejected endpoint.
    fn log_refused(&mut self, refused: Refused, forbidden: Forbidden) {
        self.metrics.endpoints_refused(refused.len() + forbidden.len());
        forbidden.log_new(&self.forbidden);
        self.forbidden = forbidden;
        for (endpoint, key) in refused
            .iter()
            .filter(|(endpoint, _)| !self.refused.contains_key(endpoint))
        {
            tracing::warn!(
                %endpoint,
                "endpoint is this node's own {key}; sessions to it are rejected on this node"
            );
        }
        self.refused = refused;
    }

    /// Logs the loops that are new.
    fn publish_loops(&self, loops: Loops) {
        let findings = loops.findings();
        let known = self.loops.send_replace(Arc::new(loops)).findings();
        for (subject, finding) in findings.iter().filter(|(subject, _)| !known.contains_key(subject)) {
            let (route, listener) = (&subject.route, &subject.listener.listener);
            tracing::warn!(
                route,
                listener,
                "forwarding loop: {}: {}",
                explain(finding),
                advice(finding.cause)
            );
        }
    }

    /// Whether the current plan's loops or forbidden endpoints differ from those that it was served with.
    async fn has_host_changed(&self) -> bool {
        let (loops, forbidden) = (Arc::clone(&self.loops.borrow()), self.forbidden.clone());
        let (plan, state, node) = (self.previous.clone(), self.applied.borrow().state.clone(), self.node);
        let restrictions = self.restrictions.clone();
        let compare = move || {
            plan.is_some_and(|plan| {
                Loops::find(&plan, None, &state, node) != *loops
                    || restrictions.on_this_node().forbidden_in(&plan) != forbidden
            })
        };
        tokio::task::spawn_blocking(compare).await.unwrap_or(false)
    }

    /// Activates the newest state after each change, until `stop`.
    pub(crate) async fn run(mut self, mut startup: StartupReporter, mut stop: watch::Receiver<bool>) {
        let mut checks = tokio::time::interval(LOOP_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let can_loop = self.loops.borrow().is_possible();
            let is_check = tokio::select! {
                changed = self.applied.changed() => if changed.is_err() { return } else { false },
                Ok(()) = self.own_verdicts.changed() => false,
                _ = checks.tick(), if can_loop => true,
                () = self.route_changes.changed(), if !self.restrictions.is_empty() => true,
                _ = stop.wait_for(|stop| *stop) => return,
            };
            if is_check {
                self.is_outdated = self.has_host_changed().await;
                if !self.is_outdated {
                    continue;
                }
            }
            match self.activate().await {
                Ok(index) => startup.report(index, &mut stop).await,
                Err(error) => {
                    tracing::error!(%error, "failed to compile the plan; the data plane keeps the previous one");
                }
            }
        }
    }
}

/// So that the node serves the same plan if it crashes and starts alone. Blocks.
fn sync_commit_index(consensus: &Consensus) {
    let synced = async { tokio::time::timeout(SYNC_TIMEOUT, consensus.sync_commit_index()).await };
    Handle::current().block_on(synced).ok();
}

/// Logs each Secret that fails to decrypt, because this node rejects the traffic that needs it.
struct ReportedSealing(Sealing);

impl Sealer for ReportedSealing {
    fn seal(&self, plain: &[u8], associated_data: &[u8]) -> Result<Vec<u8>, SealerError> {
        self.0.seal(plain, associated_data)
    }

    fn open(&self, envelope: &[u8], associated_data: &[u8]) -> Result<Vec<u8>, SealerError> {
        self.0.open(envelope, associated_data).inspect_err(|problem| {
            let secret = String::from_utf8_lossy(associated_data).replace('\0', " ");
            tracing::error!(secret, %problem, "failed to decrypt Secret; this node rejects traffic that needs it");
        })
    }
}

fn record_compilation(metrics: &NodeMetrics, state: &State, started: Instant) {
    metrics.plan_compile_seconds.record(started.elapsed());
    metrics.listeners_refused(state.listeners_beyond());
    metrics.history(state.history());
}

/// Gauges are floats; generations stay below 2^53 for longer than a cluster lives.
fn gauge_value(generation: u64) -> f64 {
    generation as f64
}
