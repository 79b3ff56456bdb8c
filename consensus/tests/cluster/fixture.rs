//! Clusters of real nodes in one process: real stores in temporary directories, real TCP on loopback.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_consensus::{Config, Consensus, Founding, InitError, Joining, Names, StartError, Tuning};
use guideway_identity::JoinToken;
use guideway_plan::NodeId;
use guideway_plan::node::{Incarnation, NodeInfo, NodeStats};
use guideway_resources::level;
use guideway_resources::meta::{ObjectMeta, Uid};
use guideway_resources::resource::Namespace;
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::state::Applied;
use guideway_state::{Command, State};
use tempfile::TempDir;
use tokio::sync::watch;
use tracing_subscriber::EnvFilter;

/// Far longer than anything here takes on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A node that can be stopped and started again.
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) facts: NodeInfo,
    pub(crate) data_dir: PathBuf,
    pub(crate) tuning: Tuning,
    /// Whether it accepts peers. The new process of an upgrade does not before it has taken over.
    pub(crate) serving: watch::Sender<bool>,
    running: Option<Consensus>,
}

/// Nodes on addresses of their own.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    directory: TempDir,
    network: [u8; 2],
    /// The level that the binaries of new members support.
    pub(crate) level: u32,
    tuning: Tuning,
}

impl Member {
    pub(crate) fn node(&self) -> &Consensus {
        self.running.as_ref().expect("the member runs")
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) async fn try_start(&mut self) -> Result<(), StartError> {
        static STARTS: AtomicU64 = AtomicU64::new(1);
        let config = Config {
            data_dir: self.data_dir.clone(),
            peer_listen: self.facts.peer_address.parse().expect("an address"),
            facts: self.facts.clone(),
            names: Names::default(),
            incarnation: Incarnation(STARTS.fetch_add(1, Ordering::Relaxed)),
            figures: Arc::new(|| NodeStats {
                sessions: 7,
                ..NodeStats::default()
            }),
            answers: answers(self.id),
            ledger: guideway_consensus::no_audit_sink(),
            entries: guideway_consensus::as_written(),
            tuning: self.tuning.clone(),
        };
        self.running = Some(Consensus::start_with(config, None, self.serving.subscribe()).await?);
        Ok(())
    }

    /// Starts the node, retrying until the previous instance has released the address and the store.
    pub(crate) async fn start(&mut self) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        loop {
            match self.try_start().await {
                Ok(()) => return,
                Err(error) if is_in_use(&error) && tokio::time::Instant::now() < deadline => {}
                Err(error) => panic!("the member does not start: {error}"),
            }
            ticks.tick().await;
        }
    }

    /// Stops without a leadership transfer, and returns once the node answers no peer.
    pub(crate) async fn stop(&mut self) {
        self.running.take().expect("the member runs").shutdown().await;
    }

    /// Begins to stop without a leadership transfer. The node may answer for another moment.
    pub(crate) fn crash(&mut self) {
        drop(self.running.take());
    }

    /// Hands leadership over if it has it and there is a successor, and stops.
    pub(crate) async fn shut_down(&mut self) {
        drop(self.node().resign().await);
        self.stop().await;
    }

    /// A token for joining through this member.
    pub(crate) async fn token(&self) -> JoinToken {
        let token = self.node().invite(&self.facts.peer_address, TIMEOUT).await;
        token.expect("a token")
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.node().watch().borrow().state.clone()
    }
}

impl Cluster {
    /// `count` voters.
    pub(crate) async fn start(count: usize, tuning: Tuning) -> Cluster {
        Cluster::start_at(level::CURRENT, count, tuning).await
    }

    /// `count` voters whose binaries support this cluster level.
    pub(crate) async fn start_at(level: u32, count: usize, tuning: Tuning) -> Cluster {
        static NETWORKS: AtomicU32 = AtomicU32::new(0);
        // With RUST_LOG set, a failed test shows what the nodes did. Another test may have been first.
        let logs = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::from_default_env())
            .with_test_writer();
        drop(logs.try_init());
        // An address range for this process and cluster, so that a port that was free stays free.
        let number = std::process::id()
            .wrapping_mul(16)
            .wrapping_add(NETWORKS.fetch_add(1, Ordering::Relaxed));
        let [_, _, high, low] = number.to_be_bytes();
        let mut cluster = Cluster {
            members: Vec::new(),
            directory: tempfile::tempdir().expect("a directory"),
            network: [high | 0x40, low],
            level,
            tuning,
        };
        cluster.init_first_member().await;
        for _ in 1..count {
            cluster.join().await;
        }
        cluster.voters(count).await;
        cluster
    }

    async fn init_first_member(&mut self) {
        let (facts, data_dir) = self.next_member();
        let id = init(&data_dir, &facts).await.expect("a cluster");
        self.members.push(self.member(id, facts, data_dir));
        self.members[0].start().await;
    }

    /// Adds a node and starts it; it becomes a voter by itself.
    pub(crate) async fn join(&mut self) -> NodeId {
        let (_, data_dir) = self.next_member();
        self.join_in(&data_dir).await
    }

    /// Adds a node with its data in a directory of the caller's.
    pub(crate) async fn join_in(&mut self, data_dir: &Path) -> NodeId {
        let (facts, _) = self.next_member();
        let data_dir = data_dir.to_owned();
        let asked = self
            .members
            .iter()
            .find(|member| member.is_running())
            .expect("a member is running");
        let joining = joining(asked.token().await, facts.clone());
        let id = guideway_consensus::join(&data_dir, joining).await.expect("joined");
        self.members.push(self.member(id, facts, data_dir));
        self.members.last_mut().expect("just added").start().await;
        id
    }

    fn member(&self, id: NodeId, facts: NodeInfo, data_dir: PathBuf) -> Member {
        let tuning = self.tuning.clone();
        Member {
            id,
            facts,
            data_dir,
            tuning,
            serving: watch::Sender::new(true),
            running: None,
        }
    }

    fn next_member(&self) -> (NodeInfo, PathBuf) {
        let number = u8::try_from(self.members.len() + 1).expect("few members");
        let ip = Ipv4Addr::new(127, self.network[0], self.network[1], number);
        let port = free_port(ip.into());
        let name = format!("node-{number}");
        let data_dir = self.directory.path().join(&name);
        let mut facts = facts(&name, SocketAddr::from((ip, port)));
        facts.level = self.level;
        (facts, data_dir)
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_running())
    }

    /// Waits until all running nodes see `count` voters, a leader, and themselves live.
    pub(crate) async fn voters(&self, count: usize) {
        eventually("the voters are there and live", || async {
            self.running().all(|member| {
                let status = member.node().status();
                status.voters.len() == count && status.leader.is_some() && status.learners.is_empty()
            }) && self.running().all(|member| {
                self.running()
                    .all(|other| member.state().node(other.id).is_some_and(|record| record.live))
            })
        })
        .await;
    }

    /// The position of the leader that a majority of the running nodes follow.
    pub(crate) async fn leader(&self) -> usize {
        let mut found = None;
        eventually("one leader", || {
            let leader = self.running().next().and_then(|member| member.node().status().leader);
            let agreed = self.running().all(|member| member.node().status().leader == leader);
            found = self
                .members
                .iter()
                .position(|member| agreed && Some(member.id) == leader && member.is_running());
            let done = found.is_some();
            async move { done }
        })
        .await;
        found.expect("there is one")
    }

    /// Waits until all running nodes have the same applied index, and asserts that their states are identical.
    pub(crate) async fn equal_states(&self) {
        eventually("equal states", || async {
            let mut states = self.running().map(|member| {
                let applied: Applied = member.node().watch().borrow().clone();
                (applied.index, bytes(&applied.state))
            });
            let first = states.next().expect("a member is running");
            states.all(|state| {
                if state.0 == first.0 {
                    assert!(state.1 == first.1, "the states at index {} differ", first.0);
                }
                state.0 == first.0
            })
        })
        .await;
    }
}

fn is_in_use(error: &StartError) -> bool {
    matches!(error, StartError::Bind { .. }) || error.to_string().contains("could not acquire lock")
}

/// Waits for a condition.
pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    let look = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        while !condition().await {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(TIMEOUT, look)
        .await
        .unwrap_or_else(|_| panic!("not in time: {what}"));
}

/// The state as the bytes of a snapshot.
pub(crate) fn bytes(state: &State) -> Vec<Vec<u8>> {
    state.snapshot_records().collect()
}

/// A write that creates a Namespace named `key`. Each key can be written once.
pub(crate) fn write(key: &str, value: u32) -> Command {
    create(key, value.to_string())
}

/// The value written under `key`.
pub(crate) fn written(state: &State, key: &str) -> Option<u32> {
    let key = ObjectKey {
        kind: Kind::Namespace,
        namespace: String::new(),
        name: key.to_owned(),
    };
    state.get(&key)?.meta().annotations.get(ANNOTATION)?.parse().ok()
}

/// A write of about `length` bytes; it counts as 1.
pub(crate) fn long_write(key: &str, length: usize) -> Command {
    create(key, "0".repeat(length) + "1")
}

const ANNOTATION: &str = "value";

fn create(name: &str, value: String) -> Command {
    let metadata = ObjectMeta {
        name: name.to_owned(),
        annotations: BTreeMap::from([(ANNOTATION.to_owned(), value)]),
        ..ObjectMeta::default()
    };
    let namespace = Namespace {
        metadata,
        ..Namespace::default()
    };
    Command::Create {
        object: Object::Namespace(Arc::new(namespace)),
        uid: Uid(name.to_owned()),
    }
}

pub(crate) fn facts(name: &str, peer_address: SocketAddr) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        peer_address: peer_address.to_string(),
        api_url: String::new(),
        metrics_url: String::new(),
        data_address: None,
        version: "0.0.0".to_owned(),
        level: level::CURRENT,
        witness: false,
    }
}

/// Makes a cluster.
pub(crate) async fn init(data_dir: &Path, facts: &NodeInfo) -> Result<NodeId, InitError> {
    guideway_consensus::init(data_dir, init_command(facts), founding(&facts.peer_address)).await
}

pub(crate) fn founding(peer_address: &str) -> Founding {
    Founding {
        peer_address: peer_address.to_owned(),
        names: Names::default(),
        certificate_life: Tuning::default().certificate_life,
    }
}

pub(crate) fn joining(token: JoinToken, facts: NodeInfo) -> Joining {
    Joining {
        token,
        member: None,
        facts,
        names: Names::default(),
    }
}

pub(crate) fn init_command(facts: &NodeInfo) -> Command {
    Command::InitCluster {
        cluster: Uid("6e0a1f3c-0000-4000-8000-000000000000".to_owned()),
        hash_seed: [7; 16],
        uids: [Uid("a".to_owned()), Uid("b".to_owned())],
        node: facts.clone(),
    }
}

/// The RPC handler: an empty request hangs, N zero bytes return N MiB, and any other returns [`answer`].
pub(crate) fn answers(id: NodeId) -> Arc<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync> {
    Arc::new(move |request| {
        Box::pin(async move {
            match request.len() {
                0 => std::future::pending().await,
                length if request.iter().all(|byte| *byte == 0) => vec![1; length << 20].into(),
                _ => answer(id, &request),
            }
        })
    })
}

/// The request, prefixed with the responding node's ID.
pub(crate) fn answer(id: NodeId, request: &[u8]) -> Bytes {
    [format!("node {id}: ").as_bytes(), request].concat().into()
}

/// A port that is free on `ip`.
pub(crate) fn free_port(ip: IpAddr) -> u16 {
    let listener = std::net::TcpListener::bind((ip, 0)).expect("a port");
    listener.local_addr().expect("an address").port()
}

/// Copies a directory.
pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copied");
        }
    }
}
