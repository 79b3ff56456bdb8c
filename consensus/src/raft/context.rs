//! The configuration and handles that every consensus component uses.

use std::sync::Arc;
use std::time::Duration;

use guideway_plan::NodeId;

use crate::config::Config;
use crate::config::error::StartError;
use crate::identity::credentials::Credentials;
use crate::identity::file::Identity;
use crate::raft::applied::AppliedState;
use crate::raft::disk_space::DiskSpace;
use crate::raft::instance::RaftInstance;
use crate::raft::leader_contact::ContactTimes;
use crate::raft::messages::Pong;
use crate::raft::timeouts::Timeouts;
use crate::runtime::agreed_clock::AgreedClock;
use crate::runtime::shutdown::Shutdown;
use crate::transport::addresses::Members;
use crate::transport::authentication::{MemberList, Trust};
use crate::transport::reversion::Reversions;
use crate::transport::{Call, CallError, Dialer, Levels, Peers};

/// How long this node may take to apply a committed entry.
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
    pub(crate) space: DiskSpace,
    pub(crate) timeouts: Timeouts,
    pub(crate) clock: AgreedClock,
    pub(crate) contact: ContactTimes,
    pub(crate) reversions: Reversions,
    pub(crate) shutdown: Shutdown,
}

impl Context {
    /// Does not start Raft. Blocks on the disk.
    pub(crate) fn new(identity: Identity, config: Config, credentials: Credentials, fetched: MemberList) -> Context {
        let applied = AppliedState::default();
        let trust = Arc::new(Trust::new(
            identity.cluster.clone(),
            credentials.watch_keyring(),
            applied.subscribe(),
            fetched,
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
            space: DiskSpace::new(&config.data_dir, tuning.free_space_mark, tuning.ballast_bytes),
            timeouts: Timeouts::default(),
            clock: AgreedClock::default(),
            contact: ContactTimes::default(),
            reversions: Reversions::default(),
            shutdown: Shutdown::default(),
            identity,
            config,
        }
    }

    /// This node's ID.
    pub(crate) fn id(&self) -> u64 {
        self.identity.node.0
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.identity.node
    }

    /// How long a proposal or a linearizable read may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeouts.for_log(self.config.tuning.request_deadline) + self.timeouts.backlog()
    }

    /// Waits, with a timeout, until this node has applied a committed index.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut applied = self.applied.subscribe();
        let there = applied.wait_for(|applied| applied.index >= index);
        // On a timeout, the operation that needs the entry fails by itself.
        drop(tokio::time::timeout(self.timeouts.for_log(APPLY_TIMEOUT), there).await);
    }

    /// Pings a member; `None` on failure or timeout.
    pub(crate) async fn ping(&self, node: NodeId, timeout: Duration) -> Option<Pong> {
        self.try_ping(node, timeout).await?.ok()
    }

    /// [`Context::ping`] with its error; `None` if the node is no member.
    pub(crate) async fn try_ping(&self, node: NodeId, timeout: Duration) -> Option<Result<Pong, CallError>> {
        let target = self.members.target(node.0)?;
        let timeout = self.timeouts.for_call(node, timeout);
        Some(self.peers.call(&target, Call::Ping, &(), timeout).await)
    }
}

/// Runs disk I/O on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| StartError::Raft {
        problem: error.to_string(),
    })
}
