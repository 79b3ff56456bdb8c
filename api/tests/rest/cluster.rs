//! An in-memory cluster: the real state machine and API server, without Raft.

#[path = "live.rs"]
pub(crate) mod live;

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use guideway_api::ports::FoundGroups;
use guideway_api::ports::{
    AuditLogs, AuditQuery, BackupPieces, ClosedSessions, Cluster, Committed, FoundAuditLines, FoundClosed, FoundEvents,
    FoundProbes, FoundRollout, FoundSessions, FoundUserEvents, NodeSilent, ProbeAge, Probes, ProposeFailure,
    ReadFailure, ReadinessCheck, RolloutQuery, SessionImpact, Sessions, TriedChange, UserEvents,
};
use guideway_api::{AuditLog, Limits, Options, Transport, router, serve};
use guideway_identity::{ApiToken, CookieKey, SealingKeys};
use guideway_plan::health::{CheckTarget, LastProbe, Met};
use guideway_plan::member::NodeView;
use guideway_plan::node::{NodeInfo, NodeStats, Role};
use guideway_plan::session::{
    GroupQuery, Sampling, SessionDetail, SessionFilter, SessionId, SessionQuery, WatchCursors,
};
use guideway_plan::traffic::ClosedQuery;
use guideway_plan::{Incarnation, NodeId, Plan};
use guideway_resources::level;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::FieldValidation;
use guideway_resources::sealing::{Sealer, SealerError};
use guideway_resources::{Kind, Object};
use guideway_state::state::Applied;
use guideway_state::user_event::{self as kept, About, Act};
use guideway_state::{Command, Proposal, State};
use live::LiveSessions;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// The superuser token that clients use by default.
pub(crate) static ROOT: LazyLock<ApiToken> = LazyLock::new(|| ApiToken::create().expect("random bytes"));

/// The cluster state and injected failures.
pub(crate) struct MemoryCluster {
    applied: watch::Sender<Applied>,
    /// If set, every proposal fails with this.
    pub(crate) propose_failure: Mutex<Option<ProposeFailure>>,
    /// If set, every linearizable read fails with this.
    pub(crate) read_failure: Mutex<Option<ReadFailure>>,
    /// While true, proposals, session closes, rollouts and lists of closed sessions block.
    pub(crate) hangs: watch::Sender<bool>,
    /// The checks that `/readyz` reports.
    pub(crate) readiness: Mutex<Vec<ReadinessCheck>>,
    /// The keys that encrypt Secrets.
    pub(crate) sealing: Sealing,
    /// The simulated active sessions.
    pub(crate) live: LiveSessions,
    /// User-action Events.
    user_events: Mutex<kept::UserEvents>,
    /// The audit logs of nodes.
    pub(crate) audits: Mutex<Vec<(NodeId, AuditLog)>>,
    /// Nodes that do not respond to event, probe and audit queries.
    pub(crate) silent: Mutex<Vec<NodeId>>,
    /// If set, the time in place of the wall clock's.
    pub(crate) clock: Mutex<Option<UnixMillis>>,
    /// If set, holds the next request.
    pub(crate) hold: Mutex<Option<Hold>>,
}

/// Holds one request before a linearizable read or else before its proposal, so that another can overtake it.
pub(crate) struct Hold {
    /// The number of reads that pass first.
    pub(crate) reads: usize,
    /// Gets the sender that lets the request continue.
    pub(crate) reached: oneshot::Sender<oneshot::Sender<()>>,
}

/// A node's sealing keys.
pub(crate) struct Sealing(pub(crate) SealingKeys);

impl Sealer for Sealing {
    fn seal(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, SealerError> {
        let sealed = self.0.seal(plain, context);
        sealed.map_err(|error| SealerError(error.to_string()))
    }

    fn open(&self, envelope: &[u8], context: &[u8]) -> Result<Vec<u8>, SealerError> {
        let opened = self.0.open(envelope, context);
        opened.map_err(|error| SealerError(error.to_string()))
    }
}

impl MemoryCluster {
    pub(crate) fn new() -> MemoryCluster {
        let cluster = MemoryCluster {
            applied: watch::Sender::default(),
            propose_failure: Mutex::default(),
            read_failure: Mutex::default(),
            hangs: watch::Sender::new(false),
            readiness: Mutex::new(vec![ReadinessCheck {
                name: "caught-up",
                result: Ok(String::new()),
            }]),
            sealing: Sealing(SealingKeys::generate().expect("random bytes")),
            live: LiveSessions::default(),
            user_events: Mutex::new(kept::UserEvents::new("a")),
            audits: Mutex::default(),
            silent: Mutex::default(),
            clock: Mutex::default(),
            hold: Mutex::default(),
        };
        cluster.apply(Command::InitCluster {
            cluster: Uid("cluster".to_owned()),
            hash_seed: [7; 16],
            uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
            node: facts("one"),
        });
        cluster.token(&ROOT, "root", &["system:masters"], "2999-01-01T00:00:00Z");
        cluster
    }

    /// Registers a token for a user.
    pub(crate) fn token(&self, token: &ApiToken, user: &str, groups: &[&str], until: &str) {
        let object = serde_json::json!({
            "apiVersion": "guideway.dev/v1alpha1",
            "kind": "ApiToken",
            "metadata": { "name": token.id() },
            "spec": {
                "user": user,
                "groups": groups,
                "secretHash": token.digest().to_string(),
                "expirationTimestamp": until,
            },
        });
        let decoded = Object::decode(Kind::ApiToken, object, FieldValidation::Strict);
        let object = decoded.expect("a valid token").object;
        let uid = Uid(format!("token-{}", token.id()));
        self.apply(Command::Create { object, uid });
    }

    /// Applies a command as if it were committed, and notifies watchers.
    pub(crate) fn apply(&self, command: Command) -> Committed {
        let time = self.clock.lock().expect("lock").unwrap_or_else(now);
        let mut committed = None;
        self.applied.send_modify(|applied| {
            let mut state = State::clone(&applied.state);
            let outcome = state.apply(Proposal { time, command });
            applied.index += 1;
            applied.state = Arc::new(state);
            committed = Some(Committed {
                index: applied.index,
                outcome,
            });
        });
        committed.expect("applied")
    }

    /// Adds a member without starting it.
    pub(crate) fn join(&self, name: &str) {
        self.apply(Command::JoinNode { node: facts(name) });
    }

    /// Marks a node as live.
    pub(crate) fn start_node(&self, node: NodeId, incarnation: Incarnation) {
        let facts = self.state().node(node).expect("a member").facts.clone();
        self.apply(Command::NodeUp {
            node,
            incarnation,
            facts,
        });
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.applied.borrow().state)
    }

    async fn released(&self) {
        let mut hangs = self.hangs.subscribe();
        hangs.wait_for(|hangs| !hangs).await.expect("the cluster exists");
    }

    async fn pass_hold(&self, is_read: bool) {
        let hold = match &mut *self.hold.lock().expect("lock") {
            Some(hold) if is_read && hold.reads > 0 => {
                hold.reads -= 1;
                None
            }
            hold => hold.take(),
        };
        if let Some(hold) = hold {
            let (resume, resumed) = oneshot::channel();
            hold.reached.send(resume).expect("the test waits");
            resumed.await.expect("the test resumes the request");
        }
    }
}

fn now() -> UnixMillis {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_millis();
    UnixMillis(u64::try_from(now).expect("before the year 500 million"))
}

fn facts(name: &str) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        peer_address: "127.0.0.1:7000".to_owned(),
        api_url: "http://127.0.0.1:7001".to_owned(),
        metrics_url: "http://127.0.0.1:7002/metrics".to_owned(),
        data_address: Some([127, 0, 0, 1].into()),
        version: "0.1.0".to_owned(),
        level: level::CURRENT,
        witness: false,
    }
}

impl Cluster for MemoryCluster {
    fn watch(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Committed, ProposeFailure>> {
        async move {
            if let Some(failure) = self.propose_failure.lock().expect("lock").clone() {
                return Err(failure);
            }
            self.released().await;
            self.pass_hold(false).await;
            Ok(self.apply(command))
        }
        .boxed()
    }

    fn time(&self) -> UnixMillis {
        self.clock.lock().expect("lock").unwrap_or_else(|| self.state().time())
    }

    fn sealer(&self) -> &dyn Sealer {
        &self.sealing
    }

    fn backup(&self, applied: Applied) -> BackupPieces {
        Box::new(applied.state.snapshot_records().collect::<Vec<_>>().into_iter())
    }

    fn linearizable(&self) -> BoxFuture<'_, Result<Applied, ReadFailure>> {
        async move {
            self.pass_hold(true).await;
            match self.read_failure.lock().expect("lock").clone() {
                Some(failure) => Err(failure),
                None => Ok(self.applied.borrow().clone()),
            }
        }
        .boxed()
    }

    fn nodes(&self) -> BoxFuture<'_, Vec<NodeView>> {
        let applied = self.applied.borrow().clone();
        async move {
            let view = |(id, record): (NodeId, &_)| NodeView {
                id,
                record: Clone::clone(record),
                role: Role::Leader,
                last_answer: None,
                figures: Some(NodeStats {
                    host_problems_since: Vec::new(),
                    term: 1,
                    applied_index: applied.index,
                    sessions: 3,
                    plan_generation: 1,
                    active_generation: 1,
                    prepared_generation: None,
                    old_process_sessions: 0,
                    host_problems: Vec::new(),
                    driver: None,
                    host_remedies: Default::default(),
                    source_addresses: vec![[10, 0, 0, 1].into(), [10, 0, 0, 2].into()],
                }),
            };
            applied.state.nodes().map(view).collect()
        }
        .boxed()
    }

    fn readiness(&self) -> Vec<ReadinessCheck> {
        self.readiness.lock().expect("lock").clone()
    }

    fn rollout(&self, _query: RolloutQuery) -> BoxFuture<'_, FoundRollout> {
        self.released().map(|()| FoundRollout::default()).boxed()
    }

    fn closed_sessions(&self, _query: ClosedQuery) -> BoxFuture<'_, FoundClosed> {
        self.released().map(|()| FoundClosed::default()).boxed()
    }
}

impl Probes for MemoryCluster {
    fn met(&self, watched: CheckTarget, _: ProbeAge) -> BoxFuture<'_, FoundProbes> {
        let state = self.state();
        let is_down = state.is_down(&watched);
        let last = LastProbe {
            passed: !is_down,
            reason: if is_down { "status 503" } else { "" }.to_owned(),
            took_us: 250,
            age_ms: 40,
        };
        let silent = self.silent.lock().expect("lock").clone();
        let live = state.nodes().filter(|(id, record)| record.live && !silent.contains(id));
        let met = Met {
            probe: Some(last),
            ejections: Vec::new(),
        };
        let met = live.map(|(id, _)| (id, met.clone())).collect();
        async move { FoundProbes { met, silent } }.boxed()
    }
}

impl AuditLogs for MemoryCluster {
    fn audit_lines(&self, queries: Vec<(NodeId, AuditQuery)>) -> BoxFuture<'_, FoundAuditLines> {
        let (silent, audits) = (self.silent.lock().expect("lock"), self.audits.lock().expect("lock"));
        let mut found = FoundAuditLines::default();
        for (node, query) in queries {
            let audit = audits.iter().find(|(of, _)| *of == node);
            match audit.filter(|_| !silent.contains(&node)) {
                Some((_, audit)) => found.pages.push((node, audit.newest(&query).expect("read"))),
                None => found.silent.push(node),
            }
        }
        async move { found }.boxed()
    }
}

impl UserEvents for MemoryCluster {
    fn note(&self, about: About, act: Act, by: &str) {
        let mut user_events = self.user_events.lock().expect("lock");
        user_events.note(about, act, by, now());
    }

    fn user_events(&self) -> BoxFuture<'_, FoundUserEvents> {
        let user_events = self.user_events.lock().expect("lock").kept().cloned().collect();
        let silent = self.silent.lock().expect("lock").clone();
        async move { FoundUserEvents { user_events, silent } }.boxed()
    }
}

impl Sessions for MemoryCluster {
    fn sessions(&self, query: SessionQuery) -> BoxFuture<'_, FoundSessions> {
        async move { self.live.page(&query) }.boxed()
    }

    fn session_groups(&self, query: GroupQuery) -> BoxFuture<'_, FoundGroups> {
        async move { self.live.groups(&query) }.boxed()
    }

    fn session_events(&self, filter: SessionFilter, after: WatchCursors) -> BoxFuture<'_, FoundEvents> {
        async move { self.live.events(&filter, &after) }.boxed()
    }

    fn session(&self, id: SessionId, sampling: Sampling) -> BoxFuture<'_, Result<Option<SessionDetail>, NodeSilent>> {
        async move { self.live.session(id, sampling) }.boxed()
    }

    fn close_sessions(&self, ids: Vec<SessionId>) -> BoxFuture<'_, ClosedSessions> {
        async move {
            self.released().await;
            self.live.close(&ids)
        }
        .boxed()
    }

    fn impact(&self, change: Arc<TriedChange>) -> BoxFuture<'_, SessionImpact> {
        async move { self.live.impact(change) }.boxed()
    }

    fn plan(&self) -> Option<Arc<Plan>> {
        None
    }
}

/// A server on a port of its own; it stops when dropped.
pub(crate) struct Server {
    pub(crate) cluster: Arc<MemoryCluster>,
    pub(crate) address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Server {
    pub(crate) async fn start() -> Server {
        Server::with_limits(Limits::default()).await
    }

    pub(crate) async fn with_limits(limits: Limits) -> Server {
        Server::serving(Arc::new(MemoryCluster::new()), limits).await
    }

    /// Starts a server for an existing cluster, which other servers may share.
    pub(crate) async fn serving(cluster: Arc<MemoryCluster>, limits: Limits) -> Server {
        Server::with(cluster, limits, Transport::Plain, AuditLog::off()).await
    }

    /// Starts a server with a custom transport and audit log.
    pub(crate) async fn with(
        cluster: Arc<MemoryCluster>,
        limits: Limits,
        transport: Transport,
        audit: AuditLog,
    ) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("address");
        let options = Options {
            version: "0.1.0".to_owned(),
            limits: limits.clone(),
            audit: audit.clone(),
            cookie_key: CookieKey::from_secret(b"of the cluster"),
            metrics: Some(Arc::new(|| "a_metric 1\n".to_owned())),
        };
        let router = router(Arc::clone(&cluster) as Arc<dyn Cluster>, options);
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(serve(listener, (router, transport, audit), limits, async {
            let _dropped = stopped.await.is_err();
        }));
        Server {
            cluster,
            address,
            stop: Some(stop),
            task,
        }
    }

    /// Asks the server to stop and waits until it has.
    pub(crate) async fn stop(mut self) {
        if let Some(stop) = self.stop.take() {
            stop.send(()).expect("running");
        }
        (&mut self.task).await.expect("stopped cleanly");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}
