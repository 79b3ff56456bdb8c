//! One running node of the cluster.

mod admin;
mod handler;
pub(crate) mod join_tokens;
pub(crate) mod local_client;
pub mod readers;
pub(crate) mod rpc;
pub(crate) mod upgrade;

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_plan::NodeId;
use guideway_plan::member::NodeView;
use guideway_resources::meta::UnixMillis;
use guideway_state::state::Applied;
use guideway_state::{Command, State};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::backup::migration;
use crate::backup::recover::Recovery;
use crate::config::Config;
use crate::config::error::{StartError, is_unwritable};
use crate::identity::credentials::{Credentials, CredentialsError, directory};
use crate::identity::file::{self, Identity};
use crate::membership;
use crate::membership::finalize::{FinalizeError, FinalizeMode, Finalized};
use crate::membership::key_rotation::ClusterKeyRotator;
use crate::membership::renewal::{NodeKeyRotator, RotateError};
use crate::membership::{
    MembershipError, finalize, key_rotation, leader, refresh, registration, renewal, time_recovery,
};
use crate::raft::context::{Context, blocking};
use crate::raft::faults::{self, HostFault};
use crate::raft::group::TransferReason;
use crate::raft::instance::Stop;
use crate::raft::leader_contact::{self, LeaderContact};
use crate::raft::leadership::TransferError;
use crate::raft::propose::{Committed, ProposeError, Proposer};
use crate::raft::quorum::Quorum;
use crate::raft::read::ReadError;
use crate::raft::state_machine::SnapshotPressure;
use crate::raft::status::Status;
use crate::raft::supervisor::{RebuildRequest, Supervisor};
use crate::raft::{compaction, leadership, quorum, read, status, supervisor, time, timeouts};
use crate::runtime::metrics;
use crate::runtime::tasks::Tasks;
use crate::server::admin::Admin;
use crate::server::handler::Handler;
use crate::server::rpc::{ApplicationRpc, PeerRpcError};
use crate::store::Store;
use crate::transport::authentication::MemberList;
use crate::transport::{self, Listener, PeerAcceptor};

/// One running node; clones are handles to the same one.
///
/// When the last handle is dropped the node stops as if it had crashed, but for the store, which is closed.
/// An orderly stop is [`Consensus::resign`], then [`Consensus::shutdown`].
#[derive(Clone)]
pub struct Consensus {
    node: Arc<Node>,
}

/// Owns the node's tasks, which all end on the shutdown signal. [`Consensus::panicked`] reports a panic in one.
struct Node {
    context: Arc<Context>,
    components: Components,
    peer_address: SocketAddr,
    /// A duplicate of the transport's listening socket, until the shutdown.
    peer_socket: Mutex<Option<OwnedFd>>,
    suspensions: mpsc::Sender<supervisor::Suspension>,
    tasks: Mutex<Option<JoinSet<()>>>,
    panicked: watch::Sender<Option<&'static str>>,
}

/// The stateful components, which the public API, the transport and the background tasks share.
struct Components {
    proposer: Arc<Proposer>,
    node_key: Arc<NodeKeyRotator>,
    cluster_keys: Arc<ClusterKeyRotator>,
    rpc: Arc<ApplicationRpc>,
    handler: Arc<Handler>,
}

/// How long the tasks of a node may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl Consensus {
    /// Opens the store, checks it, starts Raft and the transport.
    pub async fn start(config: Config) -> Result<Consensus, StartError> {
        Consensus::start_with(config, None, watch::channel(true).1).await
    }

    /// [`Consensus::start`] on the [`Consensus::peer_socket`] of another process, if there is one. Peers are accepted
    /// once `serving` is true.
    pub async fn start_with(
        config: Config,
        inherited: Option<std::net::TcpListener>,
        serving: watch::Receiver<bool>,
    ) -> Result<Consensus, StartError> {
        Consensus::start_node(config, inherited, serving).await
    }

    /// Boxed, so that it is compiled in this crate instead of the caller's.
    fn start_node(
        config: Config,
        inherited: Option<std::net::TcpListener>,
        mut serving: watch::Receiver<bool>,
    ) -> BoxFuture<'static, Result<Consensus, StartError>> {
        Box::pin(async move {
            metrics::describe();
            let address = config.peer_listen;
            let data_dir = config.data_dir.clone();
            let found = Identity::read(&data_dir).map_err(StartError::io(data_dir.join(file::FILE)))?;
            let identity = found.ok_or(StartError::NotInitialised { path: data_dir.clone() })?;
            let is_upgrade = inherited.is_some();
            let (listener, peer_socket) = Listener::inherit_or_bind(inherited, address)
                .await
                .map_err(|source| StartError::Bind { address, source })?;
            let peer_address = listener.address();

            let context = blocking(move || open(identity, config)).await??;
            let pressure = SnapshotPressure::new(context.config.tuning.snapshot_log_bytes);
            let supervisor = Supervisor::new(context.clone(), pressure.clone());
            let store = open_store(&context, &supervisor, is_upgrade).await?;
            let (rebuild, rebuilds) = mpsc::channel(1);
            let components = Components::new(&context, rebuild);

            let acceptor = PeerAcceptor::new(context.credentials.clone(), context.trust.clone());
            let panicked = watch::Sender::new(None);
            let mut tasks = Tasks::new(panicked.clone());
            let server = transport::serve(
                listener,
                acceptor,
                components.handler.clone(),
                context.shutdown.subscribe(),
            );
            let reachable = context.clone();
            tasks.spawn("transport", async move {
                let may_serve = serving.wait_for(|serving| *serving).await.is_ok();
                if may_serve {
                    reachable.contact.start();
                    server.await;
                }
            });
            let (suspensions, suspended) = mpsc::channel(1);
            components.spawn_tasks(&context, pressure, &mut tasks);
            tasks.spawn("supervisor", supervisor.supervise(store, rebuilds, suspended));
            let node = Node {
                context,
                components,
                peer_address,
                peer_socket: Mutex::new(peer_socket),
                suspensions,
                tasks: Mutex::new(Some(tasks.running)),
                panicked,
            };
            Ok(Consensus { node: Arc::new(node) })
        })
    }

    /// This node's ID.
    pub fn node_id(&self) -> NodeId {
        self.node.context.node_id()
    }

    /// Whether this node joined as a witness, which votes and serves no traffic.
    pub fn is_witness(&self) -> bool {
        self.node.context.identity.witness
    }

    /// Where the transport between nodes listens.
    pub fn peer_address(&self) -> SocketAddr {
        self.node.peer_address
    }

    /// This node's key and certificate, for its TLS servers and clients.
    pub fn credentials(&self) -> &Credentials {
        &self.node.context.credentials
    }

    /// Rotates the node's key, and returns the new fingerprint.
    ///
    /// # Errors
    /// The new key could not be registered; the old one stays in use.
    pub async fn rotate(&self) -> Result<guideway_identity::Digest, RotateError> {
        self.node.components.node_key.rotate().await
    }

    /// The latest applied state. Prefer this to a borrow of [`Consensus::watch`], which lasts to the end of its statement: a second
    /// borrow in that time, as in [`Consensus::time`], deadlocks with a state machine that waits to publish.
    pub fn state(&self) -> Arc<State> {
        self.node.context.applied.current().state
    }

    /// Watches the latest applied state, which stays available while Raft is stopped.
    pub fn watch(&self) -> watch::Receiver<Applied> {
        self.node.context.applied.subscribe()
    }

    /// Waits until this node can decrypt the Secrets of a state: at once, unless it has missed a key rotation. Gives up
    /// after some seconds.
    pub async fn await_keys(&self, state: &State) {
        read::await_keys(&self.node.context, state).await;
    }

    /// Commits and applies `command` through the current leader. See [`ProposeError`] for the guarantees on failure.
    pub async fn propose(&self, command: Command) -> Result<Committed, ProposeError> {
        self.node.components.proposer.propose(&command).await
    }

    /// A state that has every write acknowledged, by any node, before the call.
    pub async fn linearizable(&self) -> Result<Applied, ReadError> {
        let context = &self.node.context;
        read::linearizable(context, context.request_timeout()).await
    }

    /// This node's view of the Raft group.
    pub fn status(&self) -> Status {
        status::status(&self.node.context)
    }

    /// Waits until a start without a leader would apply everything that this node has applied. Returns at once if the store has failed,
    /// which [`Consensus::status`] reports.
    pub async fn sync_commit_index(&self) {
        if let Some(log) = self.node.context.raft.running().map(|running| running.log.clone()) {
            log.sync().await.ok();
        }
    }

    /// The voters that this node reaches, and what keeps them from having a leader.
    pub fn quorum(&self) -> Quorum {
        quorum::quorum(&self.node.context)
    }

    /// Whether this node follows a leader, and if not, how old its state is.
    pub fn leader_contact(&self) -> LeaderContact {
        leader_contact::leader_contact(&self.node.context)
    }

    /// Whether the leader's heartbeats are overdue. That is so long before [`LeaderContact::Lost`], and during every election.
    pub fn is_leader_overdue(&self) -> bool {
        leader_contact::is_overdue(&self.node.context)
    }

    /// A timeout for something that waits for the log: `base`, and more while disks or links are slow.
    pub fn timeout(&self, base: Duration) -> Duration {
        self.node.context.timeouts.for_log(base)
    }

    /// Every member with its stats, fetched in parallel with a timeout of 500 ms plus two round trips.
    pub async fn nodes(&self) -> Vec<NodeView> {
        status::nodes(&self.node.context).await
    }

    /// Calls the [`Config::answers`] handler of a member, which may be this node. Requests are limited to 1 MiB and
    /// responses to 32 MiB.
    pub async fn call_peer(&self, node: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, PeerRpcError> {
        self.node.components.rpc.call_peer(node, request, timeout).await
    }

    /// Transfers leadership to the most up-to-date live voter, preferring one that is not draining, and returns it once
    /// it is the leader. A draining node never transfers to another draining node.
    pub async fn transfer_leadership(&self) -> Result<NodeId, TransferError> {
        leadership::transfer_leadership(&self.node.context, TransferReason::Voluntary).await
    }

    /// The median of the members' clocks. Compare times that users and certificates give with this one.
    pub fn agreed_time(&self) -> UnixMillis {
        time::agreed(&self.node.context)
    }

    /// The faults of this node's disk and clock, the worst first.
    pub fn faults(&self) -> Vec<HostFault> {
        faults::own(&self.node.context)
    }

    /// This node's own statistics, with the faults of its host.
    pub fn local_stats(&self) -> guideway_plan::node::NodeStats {
        status::local_stats(&self.node.context)
    }

    /// Why a member does not answer this node, if a fault of its host is known to be the cause.
    pub fn fault_of_peer(&self, node: NodeId) -> Option<HostFault> {
        faults::of_peer(&self.node.context, node, false)
    }

    /// Like [`Consensus::fault_of_peer`], for a member that is known to run, such as by its failover heartbeats.
    pub fn fault_of_running_peer(&self, node: NodeId) -> Option<HostFault> {
        faults::of_peer(&self.node.context, node, true)
    }

    /// The timestamp that this node would give a proposal: [`Consensus::agreed_time`], or later if the state is ahead.
    pub fn time(&self) -> UnixMillis {
        self.node.components.proposer.time()
    }

    /// Promotes a learner that has caught up. The leader does so automatically; the error explains why it has not.
    pub async fn promote(&self, node: NodeId) -> Result<(), MembershipError> {
        membership::promote(&self.node.context, node).await
    }

    /// Removes a member permanently: from the replicated state, then, by the leader, from the Raft group.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), MembershipError> {
        membership::remove_node(&self.node.context, &self.node.components.proposer, node)
            .await
            .map(drop)
    }

    /// Raises the cluster level to this binary's, after which no node can go back to an older one.
    ///
    /// # Errors
    /// Some member is down or runs an older binary, there is no quorum, or changes of behaviour are not accepted.
    pub async fn finalize(&self, mode: FinalizeMode) -> Result<Finalized, FinalizeError> {
        finalize::finalize(&self.node.context, &self.node.components.proposer, mode)
            .await
            .map(|(finalized, _)| finalized)
    }

    /// Waits until this node has applied the commit index that a leader named after the start of this call; returns it.
    pub async fn caught_up(&self, timeout: Duration) -> Result<u64, ReadError> {
        read::linearizable(&self.node.context, timeout)
            .await
            .map(|applied| applied.index)
    }

    /// Waits until a consensus task panics, which leaves the node degraded. Returns the task's name.
    pub async fn panicked(&self) -> &'static str {
        let mut panicked = self.node.panicked.subscribe();
        loop {
            if let Some(task) = *panicked.borrow_and_update() {
                return task;
            }
            if panicked.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Prepares for [`Consensus::shutdown`]: transfers leadership if this node has it, and stops others from
    /// transferring it here. Returns immediately if there is no eligible successor.
    pub async fn resign(&self) -> Result<NodeId, TransferError> {
        self.node.components.handler.resign();
        leadership::transfer_leadership(&self.node.context, TransferReason::Leaving).await
    }

    /// Stops Raft and the transport, and closes the store. Call [`Consensus::resign`] first to transfer leadership.
    pub async fn shutdown(self) {
        *self.node.peer_socket.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.node.context.shutdown.begin();
        let tasks = self.node.tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(tasks) = tasks
            && tokio::time::timeout(STOP_TIMEOUT, tasks.join_all()).await.is_err()
        {
            tracing::error!(waited = ?STOP_TIMEOUT, "timeout while waiting for consensus tasks to stop");
        }
    }
}

impl Components {
    fn new(context: &Arc<Context>, rebuild: mpsc::Sender<RebuildRequest>) -> Components {
        let proposer = Arc::new(Proposer::new(context.clone()));
        let rotation_lock = Arc::new(tokio::sync::Mutex::new(()));
        let node_key = Arc::new(NodeKeyRotator::new(
            context.clone(),
            proposer.clone(),
            rotation_lock.clone(),
        ));
        let cluster_keys = Arc::new(ClusterKeyRotator::new(context.clone(), proposer.clone(), rotation_lock));
        let rpc = Arc::new(ApplicationRpc::new(context.clone()));
        let recovery = Recovery::new(context.clone(), rebuild);
        let admin = Admin::new(
            context.clone(),
            proposer.clone(),
            node_key.clone(),
            cluster_keys.clone(),
            recovery,
        );
        let handler = Arc::new(Handler::new(
            context.clone(),
            proposer.clone(),
            cluster_keys.clone(),
            rpc.clone(),
            admin,
        ));
        Components {
            proposer,
            node_key,
            cluster_keys,
            rpc,
            handler,
        }
    }

    fn spawn_tasks(&self, context: &Arc<Context>, pressure: Arc<SnapshotPressure>, tasks: &mut Tasks) {
        tasks.spawn(
            "liveness",
            leader::watch_members(context.clone(), self.proposer.clone()),
        );
        tasks.spawn("timeouts", timeouts::adapt(context.clone()));
        tasks.spawn("heartbeats", timeouts::send_heartbeats(context.clone()));
        tasks.spawn("membership", leader::follow_members(context.clone()));
        tasks.spawn("strangers", refresh::track_members(context.clone()));
        tasks.spawn("renewal", renewal::renew(context.clone()));
        tasks.spawn(
            "keyring",
            key_rotation::follower::follow_keys(self.cluster_keys.clone()),
        );
        tasks.spawn(
            "key rotation",
            key_rotation::leader::lead_rotation(self.cluster_keys.clone()),
        );
        tasks.spawn(
            "announcement",
            registration::announce(context.clone(), self.proposer.clone()),
        );
        tasks.spawn(
            "time recovery",
            time_recovery::run(context.clone(), self.proposer.clone()),
        );
        tasks.spawn("migration", migration::run(context.clone(), self.proposer.clone()));
        tasks.spawn("format version", finalize::mark_data_directory(context.clone()));
        tasks.spawn("compaction", compaction::run(context.clone(), pressure.clone()));
        tasks.spawn("snapshots", registration::snapshots(context.clone(), pressure));
        tasks.spawn("measurement", registration::measure(context.clone()));
    }
}

/// Opens the store, or creates it on the node's first start, and starts Raft. `None` if the disk is full or read-only, and the state
/// comes from a copy. An upgrade fails instead, because the old process can go on.
async fn open_store(
    context: &Arc<Context>,
    supervisor: &Supervisor,
    is_upgrade: bool,
) -> Result<Option<Store>, StartError> {
    if context.space.check_append(context.id()).is_err() {
        // The disk filled up while the node was stopped, and opening the store needs some space.
        let context = context.clone();
        blocking(move || context.space.drop_ballast()).await?;
    }
    let fresh = !context.identity.started;
    let store = match supervisor.open(fresh).await {
        Err(error)
            if !fresh && !is_upgrade && matches!(&error, StartError::Io { source, .. } if is_unwritable(source)) =>
        {
            supervisor.publish_copy(error).await?;
            return check_sealing_key(context).map(|()| None);
        }
        opened => opened?,
    };
    if let Err(error) = check_sealing_key(context) {
        context.raft.close(store, Stop::Shutdown).await;
        return Err(error);
    }
    if fresh {
        let mut started = context.identity.clone();
        started.started = true;
        if let Err(source) = started.write(&context.config.data_dir) {
            context.raft.close(store, Stop::Shutdown).await;
            let path = context.config.data_dir.join(file::FILE);
            return Err(StartError::Io { path, source });
        }
    }
    Ok(Some(store))
}

/// Loads the credentials and the stored member list. Blocks on the disk.
fn open(identity: Identity, mut config: Config) -> Result<Arc<Context>, CredentialsError> {
    config.facts.witness = identity.witness;
    let subject = config.names.subject(&identity);
    let credentials = Credentials::open(&config.data_dir, subject, config.tuning.certificate_life)?;
    let fetched: MemberList = directory::IdentityDirectory::of(&config.data_dir).read_json(directory::MEMBERS)?;
    Ok(Arc::new(Context::new(identity, config, credentials, fetched)))
}

/// Rejects an encryption key that differs from the state's, because no other node could decrypt this node's writes.
fn check_sealing_key(context: &Context) -> Result<(), StartError> {
    let applied = context.applied.current();
    let found = context.credentials.sealing().keys().current();
    let found = found.map(|id| id.to_string()).unwrap_or_default();
    match applied.state.sealing_key() {
        // After a rotation the node may be behind, and fetches the key.
        Some(wanted)
            if wanted != found
                && applied.state.cluster_keys().is_none()
                && !context.credentials.keyring().is_rotated() =>
        {
            Err(StartError::SealingKey {
                path: context
                    .config
                    .data_dir
                    .join(directory::DIRECTORY)
                    .join(directory::SEALING_KEY),
                wanted: wanted.to_owned(),
                found,
            })
        }
        _ => Ok(()),
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.context.shutdown.begin();
        if let Some(tasks) = self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner) {
            tasks.detach_all();
        }
    }
}
