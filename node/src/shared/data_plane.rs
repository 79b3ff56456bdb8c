//! The handle to the data plane, usable before it has started and after it has stopped.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_dataplane::DataPlane;
use guideway_forwarding::Forwarder;
use guideway_health::Prober;
use guideway_model::node::{DriverFacts, NodeFigures, NodeId};
use guideway_model::state::Applied;
use guideway_model::{Plan, State};
use tokio::sync::{Semaphore, watch};

use crate::shared::egress;
use crate::shared::forwarding::Forwarding;
use crate::text::duration;

/// Calls at once that block on the data plane; more wait.
const TURNS: u32 = 4;

/// How long the end of such calls is waited for: longer than the data plane lets one block.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Where figures and live sessions come from, as far as it is there. Clones share it.
#[derive(Clone)]
pub(crate) struct DataPlaneSlot {
    sources: Arc<Mutex<Sources>>,
    turns: Arc<Semaphore>,
}

#[derive(Default)]
struct Sources {
    node: Option<NodeId>,
    applied: Option<watch::Receiver<Applied>>,
    plan: Option<Arc<Plan>>,
    planned: u64,
    data_plane: Option<Arc<DataPlane>>,
    prober: Option<Prober>,
    forwarding: Option<Arc<Forwarding>>,
    /// `data.source_addresses`
    source_addresses: Vec<IpAddr>,
}

impl Default for DataPlaneSlot {
    fn default() -> Self {
        DataPlaneSlot {
            sources: Arc::default(),
            turns: Arc::new(Semaphore::new(TURNS as usize)),
        }
    }
}

impl DataPlaneSlot {
    /// Connections to endpoints come from these addresses, if there are any.
    pub(crate) fn set_source_addresses(&self, addresses: Vec<IpAddr>) {
        self.sources().source_addresses = addresses;
    }

    /// From now on this is the node, and its state is that of `applied`.
    pub(crate) fn follow(&self, node: NodeId, applied: watch::Receiver<Applied>) {
        let mut sources = self.sources();
        sources.node = Some(node);
        sources.applied = Some(applied);
    }

    /// From now on sessions and generation are those of `data_plane`.
    pub(crate) fn fill(&self, data_plane: Arc<DataPlane>) {
        self.sources().data_plane = Some(data_plane);
    }

    pub(crate) fn set_forwarding(&self, forwarding: Arc<Forwarding>) {
        self.sources().forwarding = Some(forwarding);
    }

    /// Kernel forwarding, once it has started. It outlasts the data plane.
    pub(crate) fn forwarding(&self) -> Option<Arc<Forwarding>> {
        self.sources().forwarding.clone()
    }

    /// Calls the forwarder on a blocking thread: it is locked while it loads its program.
    pub(crate) async fn block_on_forwarder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Forwarder) -> T + Send + 'static,
    ) -> Option<T> {
        let forwarding = self.forwarding()?;
        tokio::task::spawn_blocking(move || work(&forwarding.forwarder))
            .await
            .ok()
    }

    /// The sessions that the kernel forwards for this node. Does not block.
    pub(crate) fn forwarded_sessions(&self) -> u64 {
        self.forwarding()
            .map_or(0, |forwarding| forwarding.forwarder.session_count())
    }

    /// From now on endpoints are probed by `prober`.
    pub(crate) fn set_prober(&self, prober: Prober) {
        self.sources().prober = Some(prober);
    }

    /// What probes endpoints, once something does.
    pub(crate) fn prober(&self) -> Option<Prober> {
        self.sources().prober.clone()
    }

    /// Gives the data plane back, so that it can be owned by who stops it.
    pub(crate) async fn empty(&self) {
        self.sources().data_plane = None;
        let ended = self.turns.acquire_many(TURNS);
        if tokio::time::timeout(END_TIMEOUT, ended).await.is_err() {
            tracing::warn!(waited = %duration::format(END_TIMEOUT), "timed out waiting for a session query to finish");
        }
    }

    /// From now on this is the plan, compiled from the state at this log index.
    pub(crate) fn set_plan(&self, plan: Arc<Plan>, index: u64) {
        let mut sources = self.sources();
        (sources.plan, sources.planned) = (Some(plan), index);
    }

    /// The log index of the plan that was last compiled.
    pub(crate) fn planned(&self) -> u64 {
        self.sources().planned
    }

    /// This node's number, once that is known.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.sources().node
    }

    /// The newest state that is applied here.
    pub(crate) fn state(&self) -> Option<Arc<State>> {
        let sources = self.sources();
        sources.applied.as_ref().map(|applied| applied.borrow().state.clone())
    }

    /// The plan that was last compiled.
    pub(crate) fn plan(&self) -> Option<Arc<Plan>> {
        self.sources().plan.clone()
    }

    /// Does on a blocking thread what blocks on the data plane; `None` if there is none. The work goes on if nobody waits
    /// for it any more.
    pub(crate) async fn block_on_sessions<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataPlane) -> T + Send + 'static,
    ) -> Option<T> {
        let turn = self.turns.clone().acquire_owned().await.ok()?;
        let slot = self.clone();
        let blocking = move || {
            let _turn = turn;
            let data_plane = slot.sources().data_plane.clone()?;
            Some(work(&data_plane))
        };
        let done = tokio::task::spawn_blocking(blocking).await;
        done.unwrap_or_else(|error| {
            tracing::error!(%error, "session operation failed");
            None
        })
    }

    /// Figures of the moment; zeros for what is not there.
    pub(crate) fn figures(&self) -> NodeFigures {
        let (configured, plan) = {
            let sources = self.sources();
            (sources.source_addresses.clone(), sources.plan.clone())
        };
        // The kernel is asked, and meanwhile nobody waits for the sources.
        let source_addresses = egress::source_addresses(&configured, plan.as_deref());
        let forwarded = self.forwarded_sessions();
        let sources = self.sources();
        let traffic = sources.data_plane.as_ref().map(|data_plane| data_plane.figures());
        let traffic = traffic.unwrap_or_default();
        let applied = sources.applied.as_ref().map(|applied| applied.borrow().clone());
        let applied = applied.unwrap_or_default();
        NodeFigures {
            // Consensus knows it.
            term: 0,
            // The lifecycle knows it.
            old_process_sessions: 0,
            source_addresses,
            applied_index: applied.index,
            sessions: traffic.sessions + forwarded,
            plan_generation: traffic.generation,
            active_generation: applied.state.active_generation(),
            prepared_generation: applied.state.prepared_generation(),
            driver: sources.data_plane.as_ref().map(|data_plane| {
                let running = data_plane.driver();
                DriverFacts {
                    name: running.driver.name().to_owned(),
                    reason: running.reason.clone(),
                }
            }),
        }
    }

    /// The sources are whole at every moment, so a panic elsewhere leaves nothing half done.
    fn sources(&self) -> MutexGuard<'_, Sources> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
