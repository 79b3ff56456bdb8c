//! Wire types of `Node`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::node::Role;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::DrainPhase;
use schemars::JsonSchema;
use serde::Serialize;

/// A member of the cluster, as observed at the time of the request.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeBody {
    /// Current state of the node.
    pub(crate) status: NodeStatus,
}

/// Current state of a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeStatus {
    /// Node ID; never reused.
    pub(crate) id: u64,
    /// Raft role, as seen by the node that served the request.
    pub(crate) role: RaftRole,
    /// Whether the node only votes, and serves no traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) witness: bool,
    /// Whether the cluster considers the node live. Without a leader, whether the node that served the request hears from it.
    pub(crate) live: bool,
    /// Version of the binary.
    pub(crate) version: String,
    /// Highest cluster level that the node's binary supports.
    pub(crate) supported_level: u32,
    /// Current cluster level, as applied by the node that served the request. `guideway cluster finalize` raises it.
    pub(crate) cluster_level: u32,
    /// host:port for traffic between nodes.
    pub(crate) peer_address: String,
    /// URL of the node's API.
    #[serde(rename = "apiURL")]
    pub(crate) api_url: String,
    /// URL of the node's metrics.
    #[serde(rename = "metricsURL")]
    pub(crate) metrics_url: String,
    /// Bind address of listeners whose Gateway specifies none; absent means all addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data_address: Option<IpAddr>,
    /// Addresses at which clients reach the node.
    pub(crate) addresses: Vec<NodeAddress>,
    /// Current Raft term of the node; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) term: Option<u64>,
    /// Last Raft log index that the node applied; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) applied_index: Option<u64>,
    /// Active sessions on the node; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sessions: Option<u64>,
    /// Table generation that the node's data plane runs; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) plan_generation: Option<u64>,
    /// Active table generation, according to the log entries that the node has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) active_generation: Option<u64>,
    /// Prepared table generation; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) prepared_generation: Option<u64>,
    /// TLS-terminated sessions that processes from before an in-place upgrade still relay; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) old_process_sessions: Option<u64>,
    /// Source addresses of the node's connections to endpoints; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) source_addresses: Option<Vec<IpAddr>>,
    /// Faults of the node's disk or clock, and those of its host that impair kernel forwarding or second chances; absent if none is known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) host_problems: Vec<NodeHostProblem>,
    /// I/O driver of the data plane; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) driver: Option<NodeDriver>,
    /// The Drain of this node; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) drain: Option<NodeDrain>,
    /// Present on the node that served the request while it has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) staleness: Option<NodeStaleness>,
    /// The Ready condition: whether the node is live and responding.
    pub(crate) conditions: Vec<NodeCondition>,
}

/// The view of a node without a leader.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeStaleness {
    /// When the node's data was last known to be current.
    pub(crate) since: Timestamp,
    /// Voters that the node reaches, itself included.
    pub(crate) reachable_voters: u64,
    /// All voters.
    pub(crate) voters: u64,
    /// The nodes that hold each floating address, as far as heartbeats tell. The status of a FloatingAddress cannot change now.
    pub(crate) address_holders: BTreeMap<String, Vec<String>>,
}

/// Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RaftRole {
    Leader,
    Follower,
    Learner,
}

impl From<Role> for RaftRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Leader => Self::Leader,
            Role::Follower => Self::Follower,
            Role::Learner => Self::Learner,
        }
    }
}

/// An address of a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeAddress {
    /// Data for the node's own address, VIP for a Gateway address on which the node listens.
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    /// IP address.
    pub(crate) address: IpAddr,
}

/// A fault of a node's host.
#[derive(Serialize, JsonSchema)]
pub(crate) struct NodeHostProblem {
    /// The cause, such as StoreFailed, DiskFull, ClockSkew or ProgramNotLoaded.
    pub(crate) reason: String,
    /// Its effect and the remedy.
    pub(crate) message: String,
}

/// An I/O driver.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeDriver {
    /// Name of the driver.
    #[schemars(extend("enum" = ["io_uring", "epoll"]))]
    pub(crate) name: String,
    /// Why this driver was selected.
    pub(crate) reason: String,
}

/// The Drain of a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeDrain {
    /// Name of the Drain.
    pub(crate) name: String,
    /// Phase of the Drain.
    pub(crate) phase: DrainPhase,
}

/// A condition of a node.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeCondition {
    /// Always Ready.
    #[serde(rename = "type")]
    pub(crate) kind: &'static str,
    /// True, False or Unknown.
    pub(crate) status: &'static str,
    /// Machine-readable reason.
    pub(crate) reason: &'static str,
    /// Human-readable description.
    pub(crate) message: &'static str,
    /// When the node's liveness last changed.
    pub(crate) last_transition_time: Timestamp,
}
