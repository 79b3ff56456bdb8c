//! The configuration and handles that every consensus component uses.

use std::sync::Arc;
use std::time::Duration;

use guideway_model::NodeId;

use crate::config::Config;
use crate::config::error::StartError;
use crate::identity::credentials::Credentials;
use crate::identity::file::Identity;
use crate::raft::applied::AppliedState;
use crate::raft::disk_space::Space;
use crate::raft::instance::RaftInstance;
use crate::raft::messages::Pong;
use crate::raft::timeouts::Timeouts;
use crate::runtime::shutdown::Shutdown;
use crate::transport::addresses::Members;
use crate::transport::authentication::{MemberList, Trust};
use crate::transport::{Call, Dialer, Levels, Peers};

/// How long this node may take to apply what is committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// State that only one component needs belongs to that component, not here.
pub(crate) struct Context {
    pub(crate) identity: Identity,
    pub(crate) config: Config,
    pub(crate) credentials: Credentials,
    pub(crate) trust: Arc<Trust>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) levels: Levels,
    pub(crate) members: Members,
    pub(crate) applied: AppliedState,
    pub(crate) raft: RaftInstance,
    pub(crate) space: Space,
    pub(crate) timeouts: Timeouts,
    pub(crate) shutdown: Shutdown,
}

impl Context {
    /// Does not start Raft. Blocks on the disk.
    pub(crate) fn new(identity: Identity, config: Config, credentials: Credentials, heard: MemberList) -> Context {
        let applied = AppliedState::default();
        let trust = Arc::new(Trust::new(
            identity.cluster.clone(),
            credentials.watch_keyring(),
            applied.subscribe(),
            heard,
        ));
        let dialer = Dialer::of_member(&credentials, trust.clone());
        let levels = Levels::of_node(config.facts.level, applied.subscribe());
        let tuning = &config.tuning;
        Context {
            peers: Arc::new(Peers::new(identity.cluster.clone(), Some(dialer)).checking(levels.clone())),
            levels,
            credentials,
            trust,
            members: Members::new(applied.subscribe()),
            applied,
            raft: RaftInstance::default(),
            space: Space::new(&config.data_dir, tuning.free_space_mark, tuning.ballast_bytes),
            timeouts: Timeouts::default(),
            shutdown: Shutdown::default(),
            identity,
            config,
        }
    }

    /// This node's number.
    pub(crate) fn id(&self) -> u64 {
        self.identity.node.0
    }

    /// A member's number as the model has it.
    pub(crate) fn node_id(&self) -> NodeId {
        self.identity.node
    }

    /// How long a proposal or a linearizable read may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeouts.for_log(self.config.tuning.request_deadline)
    }

    /// Waits until this node has applied an index that is committed, or for as long as that may take.
    pub(crate) async fn applied_here(&self, index: u64) {
        let mut applied = self.applied.subscribe();
        let there = applied.wait_for(|applied| applied.index >= index);
        // Whoever needs it sees by itself when it is not there.
        drop(tokio::time::timeout(self.timeouts.for_log(APPLY_TIMEOUT), there).await);
    }

    /// What a member says of itself, if it answers in time.
    pub(crate) async fn ping(&self, node: NodeId, patience: Duration) -> Option<Pong> {
        let target = self.members.target(node.0)?;
        let timeout = self.timeouts.for_call(node, patience);
        self.peers.call(&target, Call::Ping, &(), timeout).await.ok()
    }
}

/// Runs what blocks on the disk off the executor.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| StartError::Raft {
        problem: error.to_string(),
    })
}
