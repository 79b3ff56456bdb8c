//! Wire types of `Node`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::node::Role;
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::DrainPhase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A member of the cluster, as observed at the time of the request.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeBody {
    /// Current state of the node.
    pub status: NodeStatus,
}

/// Current state of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Node ID; never reused.
    pub id: u64,
    /// Raft role, as seen by the node that served the request.
    pub role: RaftRole,
    /// Whether the node only votes, and serves no traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Whether the cluster considers the node live. Without a leader, whether the node that served the request hears from it.
    pub live: bool,
    /// Version of the binary.
    pub version: String,
    /// Highest cluster level that the node's binary supports.
    pub supported_level: u32,
    /// Current cluster level, as applied by the node that served the request. `guideway cluster finalize` raises it.
    pub cluster_level: u32,
    /// host:port for traffic between nodes.
    pub peer_address: String,
    /// URL of the node's API.
    #[serde(rename = "apiURL")]
    pub api_url: String,
    /// URL of the node's metrics.
    #[serde(rename = "metricsURL")]
    pub metrics_url: String,
    /// Bind address of listeners whose Gateway specifies none; absent means all addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_address: Option<IpAddr>,
    /// Addresses at which clients reach the node.
    pub addresses: Vec<NodeAddress>,
    /// Current Raft term of the node; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// Last Raft log index that the node applied; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<u64>,
    /// Active sessions on the node; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// Table generation that the node's data plane runs; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan_generation: Option<u64>,
    /// Active table generation, according to the log entries that the node has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_generation: Option<u64>,
    /// Prepared table generation; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prepared_generation: Option<u64>,
    /// TLS-terminated sessions that processes from before an in-place upgrade still relay; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_process_sessions: Option<u64>,
    /// Source addresses of the node's connections to endpoints; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_addresses: Option<Vec<IpAddr>>,
    /// Faults of the node's disk or clock, and those of its host that impair kernel forwarding or second chances; absent if none is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_problems: Vec<NodeHostProblem>,
    /// I/O driver of the data plane; absent if the node did not respond in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<NodeDriver>,
    /// The Drain of this node; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<NodeDrain>,
    /// Present on the node that served the request while it has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub staleness: Option<NodeStaleness>,
    /// The Ready condition: whether the node is live and responding.
    pub conditions: Vec<NodeCondition>,
}

/// The view of a node without a leader.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStaleness {
    /// When the node's data was last known to be current.
    pub since: Timestamp,
    /// Voters that the node reaches, itself included.
    pub reachable_voters: u64,
    /// All voters.
    pub voters: u64,
    /// The nodes that hold each floating address, as far as heartbeats tell. The status of a FloatingAddress cannot change now.
    pub address_holders: BTreeMap<String, Vec<String>>,
}

/// Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RaftRole {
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
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeAddress {
    /// Data for the node's own address, VIP for a Gateway address on which the node listens.
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    /// IP address.
    pub address: IpAddr,
}

/// A fault of a node's host.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeHostProblem {
    /// The cause, such as StoreFailed, DiskFull, ClockSkew or ProgramNotLoaded.
    pub reason: String,
    /// Its effect and the remedy.
    pub message: String,
}

/// An I/O driver.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDriver {
    /// Name of the driver.
    #[schemars(extend("enum" = ["io_uring", "epoll"]))]
    pub name: String,
    /// Why this driver was selected.
    pub reason: String,
}

/// The Drain of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeDrain {
    /// Name of the Drain.
    pub name: String,
    /// Phase of the Drain.
    pub phase: DrainPhase,
}

/// A condition of a node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeCondition {
    /// Always Ready.
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    /// True, False or Unknown.
    pub status: Cow<'static, str>,
    /// Machine-readable reason.
    pub reason: Cow<'static, str>,
    /// Human-readable description.
    pub message: Cow<'static, str>,
    /// When the node's liveness last changed.
    pub last_transition_time: Timestamp,
}
