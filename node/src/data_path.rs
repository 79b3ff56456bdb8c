//! The handle through which controllers and RPC handlers reach the proxy and kernel forwarding.

mod acme;
pub(crate) mod forwarding;
mod leases;
pub(crate) mod own_addresses;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use guideway_consensus::Consensus;
use guideway_dataplane::{AcmeChallenges, ClusterLimits, DataPlane, FlowReplicas};
use guideway_duties::eligibility::Offer;
use guideway_forwarding::Forwarder;
use guideway_plan::Explanation;
use guideway_plan::Plan;
use guideway_plan::ban::BanTable;
use guideway_plan::node::{DriverInfo, NodeId, NodeStats};
use guideway_plan::plan::{EndpointPhase, Route};
use guideway_resources::resource::AcmeChallenge;
use guideway_state::State;
use guideway_state::state::Applied;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

pub(crate) use self::acme::{ChallengeState, ChallengeStates};
use self::forwarding::Forwarding;
pub(crate) use self::leases::LeasePublisher;
use crate::system::old_processes::AllSessions;
use guideway_system::text::duration;

/// Concurrent blocking calls on the data plane; further calls wait.
const MAX_BLOCKING_CALLS: u32 = 4;
/// How long shutdown waits for those calls: longer than the data plane's own timeout for them.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Queries that wait to be relayed; further ones get no response.
const MAX_QUEUED_RELAYS: usize = 32;

/// The node whose offer a peer asks for, and the channel for it.
type RelayRequest = (NodeId, oneshot::Sender<Option<Offer>>);

/// The running proxy and forwarder, with the state and plan that they serve. Clones share them.
#[derive(Clone)]
pub(crate) struct DataPath {
    node: NodeId,
    data_dir: Arc<Path>,
    applied: watch::Receiver<Applied>,
    plan: CurrentPlan,
    /// `None` after [`DataPath::release_data_plane`].
    data_plane: Arc<Mutex<Option<Arc<DataPlane>>>>,
    forwarding: Arc<Forwarding>,
    cluster_limits: ClusterLimits,
    leases: LeasePublisher,
    flow_replicas: Arc<FlowReplicas>,
    offer: watch::Sender<Offer>,
    relay: watch::Sender<Option<mpsc::Sender<RelayRequest>>>,
    challenge_states: watch::Sender<ChallengeStates>,
    host_problems_since: watch::Sender<Vec<(String, guideway_resources::meta::UnixMillis)>>,
    /// The log index up to which this node serves the state, and has reported the results.
    served: watch::Sender<u64>,
    permits: Arc<Semaphore>,
}

/// The planner's latest plan, with the log index that it was compiled from. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct CurrentPlan(watch::Sender<Option<(Arc<Plan>, u64)>>);

impl CurrentPlan {
    /// `None` until a plan has compiled. A node also starts with a configuration that does not compile.
    pub(crate) fn get(&self) -> Option<Arc<Plan>> {
        self.0.borrow().as_ref().map(|(plan, _)| plan.clone())
    }

    pub(crate) fn set(&self, plan: Arc<Plan>, index: u64) {
        self.0.send_replace(Some((plan, index)));
    }

    fn index(&self) -> u64 {
        self.0.borrow().as_ref().map_or(0, |(_, index)| *index)
    }
}

impl DataPath {
    pub(crate) fn new(
        consensus: &Consensus,
        data_dir: &Path,
        plan: CurrentPlan,
        data_plane: Arc<DataPlane>,
        forwarding: Arc<Forwarding>,
    ) -> DataPath {
        DataPath {
            node: consensus.node_id(),
            data_dir: data_dir.into(),
            applied: consensus.watch(),
            plan,
            cluster_limits: data_plane.cluster_limits(),
            leases: LeasePublisher::new(consensus.node_id(), data_plane.lease_table(), forwarding.clone()),
            flow_replicas: data_plane.flow_replicas(),
            data_plane: Arc::new(Mutex::new(Some(data_plane))),
            forwarding,
            offer: watch::Sender::default(),
            relay: watch::Sender::default(),
            challenge_states: watch::Sender::default(),
            host_problems_since: watch::Sender::default(),
            served: watch::Sender::default(),
            permits: Arc::new(Semaphore::new(MAX_BLOCKING_CALLS as usize)),
        }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The latest state applied on this node.
    pub(crate) fn state(&self) -> Arc<State> {
        self.applied.borrow().state.clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Applied> {
        self.applied.clone()
    }

    pub(crate) fn plan(&self) -> Option<Arc<Plan>> {
        self.plan.get()
    }

    /// The log index that the current plan was compiled from; 0 without a plan.
    pub(crate) fn planned(&self) -> u64 {
        self.plan.index()
    }

    pub(crate) fn served(&self) -> u64 {
        *self.served.borrow()
    }

    pub(crate) fn set_served(&self, index: u64) {
        self.served.send_replace(index);
    }

    /// Kernel forwarding, which outlives the data plane.
    pub(crate) fn forwarding(&self) -> &Arc<Forwarding> {
        &self.forwarding
    }

    /// The limits with `scope: Cluster`, which outlive the data plane too.
    pub(crate) fn cluster_limits(&self) -> &ClusterLimits {
        &self.cluster_limits
    }

    /// The leases on single writers, which outlive the data plane too.
    pub(crate) fn leases(&self) -> &LeasePublisher {
        &self.leases
    }

    /// The proxied UDP flows of all nodes, which outlive the data plane.
    pub(crate) fn flow_replicas(&self) -> &Arc<FlowReplicas> {
        &self.flow_replicas
    }

    /// The endpoints to which proxied UDP flows of lost nodes may still return. Blocks.
    pub(crate) fn endpoints_of_orphaned_flows(&self) -> BTreeSet<SocketAddr> {
        let state = self.state();
        let orphaned =
            (self.flow_replicas).orphaned_endpoints(|node| state.node(node).is_some_and(|record| record.live));
        let plan = self.plan().filter(|_| !orphaned.is_empty());
        let mut endpoints = BTreeSet::new();
        let listeners = plan.iter().flat_map(|plan| &plan.listeners);
        for Route { pool, .. } in listeners.flat_map(|listener| listener.service.routes()) {
            let standing = |endpoint: SocketAddr| pool.endpoint_phase(pool.entry(endpoint)?);
            let own = orphaned.iter().filter(|(number, _)| *number == pool.number);
            let own = own.map(|(_, endpoint)| *endpoint);
            endpoints.extend(own.filter(|endpoint| {
                matches!(
                    standing(*endpoint),
                    Some(EndpointPhase::Ready | EndpointPhase::Draining)
                )
            }));
        }
        endpoints
    }

    /// The addresses that this node could serve, with its faults.
    pub(crate) fn offer(&self) -> Offer {
        self.offer.borrow().clone()
    }

    pub(crate) fn set_offer(&self, offer: Offer) {
        self.offer.send_replace(offer);
    }

    /// The requests of [`DataPath::relay_offer`], for a task that can call peers.
    pub(crate) fn open_relay(&self) -> mpsc::Receiver<RelayRequest> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_RELAYS);
        self.relay.send_replace(Some(sender));
        receiver
    }

    /// Fetches a node's offer for a peer that cannot reach it.
    pub(crate) async fn relay_offer(&self, node: NodeId) -> Option<Offer> {
        let (reply, response) = oneshot::channel();
        self.relay.borrow().as_ref()?.try_send((node, reply)).ok()?;
        response.await.ok()?
    }

    /// The worst state among these ACME challenges.
    pub(crate) fn challenge_state(&self, challenges: &[AcmeChallenge]) -> ChallengeState {
        let states = self.challenge_states.borrow();
        let state = |challenge: &AcmeChallenge| states.get(challenge).cloned().unwrap_or(ChallengeState::Unknown);
        challenges.iter().map(state).max().unwrap_or(ChallengeState::Answered)
    }

    pub(crate) fn set_challenge_states(&self, states: ChallengeStates) {
        self.challenge_states.send_replace(states);
    }

    pub(crate) fn set_acme_challenges(&self, challenges: Option<AcmeChallenges>) {
        if let Some(data_plane) = self.data_plane().as_ref() {
            data_plane.set_acme_challenges(challenges);
        }
    }

    /// Gives the Bans in force to the proxy and to the kernel. Blocks.
    pub(crate) fn set_bans(&self, bans: Arc<BanTable>) {
        if let Some(data_plane) = self.data_plane().as_ref() {
            data_plane.set_bans(Arc::clone(&bans));
        }
        self.forwarding.forwarder.set_bans(bans);
    }

    /// The proxied TCP connections on each listener address; `None` once the data plane has been released. Does not block.
    pub(crate) fn connections_by_address(&self) -> Option<std::collections::BTreeMap<std::net::IpAddr, u64>> {
        Some(self.data_plane().as_ref()?.connections_by_address())
    }

    /// The number of sessions that the kernel forwards for this node. Does not block.
    pub(crate) fn forwarded_sessions(&self) -> u64 {
        self.forwarding.forwarder.session_count()
    }

    /// Calls the forwarder on a blocking thread, because it is locked while it loads its program.
    pub(crate) async fn block_on_forwarder<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Forwarder) -> T + Send + 'static,
    ) -> Option<T> {
        let forwarding = self.forwarding.clone();
        tokio::task::spawn_blocking(move || work(&forwarding.forwarder))
            .await
            .ok()
    }

    /// Answers a peer's request of the replication stream. An idle stream holds one that is up to date, without a blocking thread.
    pub(crate) async fn answer_pull(&self, request: Bytes) -> Option<Vec<u8>> {
        /// Less than the second after which a peer can take silence for a loss.
        const LONG_POLL: Duration = Duration::from_millis(700);
        // A peer that has just loaded its program accepts no replication record before the response.
        if self.forwarding.forwarder.is_up_to_date(&request) {
            tokio::time::timeout(LONG_POLL, self.forwarding.activity()).await.ok();
        }
        match self.forwarding.forwarder.try_answer(&request) {
            None => (self.block_on_forwarder(move |forwarder| forwarder.answer(&request))).await?,
            response => response,
        }
    }

    /// Calls the data plane on a blocking thread; `None` once it has been released. Dropping the future does not
    /// cancel a call that has started.
    pub(crate) async fn block_on_sessions<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataPlane) -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.permits.clone().acquire_owned().await.ok()?;
        let data_path = self.clone();
        let blocking = move || {
            let _permit = permit;
            let data_plane = data_path.data_plane().clone()?;
            Some(work(&data_plane))
        };
        let result = tokio::task::spawn_blocking(blocking).await;
        result.unwrap_or_else(|error| {
            tracing::error!(%error, "session operation failed");
            None
        })
    }

    /// The data plane's sessions, together with those that upgrades have left in old processes.
    pub(crate) fn all_sessions<'a>(&'a self, data_plane: &'a DataPlane) -> AllSessions<'a> {
        AllSessions {
            data_dir: &self.data_dir,
            data_plane,
        }
    }

    /// [`DataPath::block_on_sessions`] for [`DataPath::all_sessions`].
    pub(crate) async fn block_on_all_sessions<T: Send + 'static>(
        &self,
        work: impl FnOnce(AllSessions<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let own = self.clone();
        self.block_on_sessions(move |data_plane| work(own.all_sessions(data_plane)))
            .await
    }

    /// The problems of forwarding and of leases, each after its reason.
    pub(crate) fn host_problems(&self) -> Vec<(&'static str, Explanation)> {
        let problems = self.forwarding.forwarder.host_problems().into_iter();
        let problems = problems.map(|(problem, explanation)| (problem.reason(), explanation));
        problems.chain(self.leases.problem()).collect()
    }

    /// Notes each second when the host's problems began, until the task is dropped.
    pub(crate) async fn time_host_problems(self, consensus: Consensus) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let faults = consensus.faults().into_iter().map(|fault| fault.reason.to_owned());
            let reasons = faults.chain(self.host_problems().into_iter().map(|(reason, _)| reason.to_owned()));
            let known = self.host_problems_since.borrow().clone();
            let start = |reason: String| {
                let earlier = known.iter().find(|(own, _)| *own == reason).cloned();
                earlier.unwrap_or_else(|| (reason, consensus.agreed_time()))
            };
            self.host_problems_since.send_replace(reasons.map(start).collect());
        }
    }

    /// Fills in the session count, the host's problems, the plan generation and the I/O driver.
    pub(crate) fn fill_stats(&self, stats: &mut NodeStats) {
        stats.sessions = self.forwarded_sessions();
        for (reason, explanation) in self.host_problems() {
            stats.add_host_problem(reason, explanation);
        }
        stats.host_problems_since.clone_from(&self.host_problems_since.borrow());
        if let Some(data_plane) = self.data_plane().as_ref() {
            let (traffic, running) = (data_plane.stats(), data_plane.driver());
            stats.sessions += traffic.sessions;
            stats.plan_generation = traffic.generation;
            stats.driver = Some(DriverInfo {
                name: running.driver.name().to_owned(),
                reason: running.reason.clone(),
            });
        }
    }

    /// Drops the reference to the data plane and waits for calls in progress, because shutdown needs sole ownership.
    pub(crate) async fn release_data_plane(&self) {
        *self.data_plane() = None;
        let idle = self.permits.acquire_many(MAX_BLOCKING_CALLS);
        if tokio::time::timeout(RELEASE_TIMEOUT, idle).await.is_err() {
            tracing::warn!(waited = %duration::format(RELEASE_TIMEOUT), "timed out waiting for a session query to finish");
        }
    }

    fn data_plane(&self) -> MutexGuard<'_, Option<Arc<DataPlane>>> {
        self.data_plane.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
