//! Replicated records of the cluster's nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Explanation;

/// A member's ID, assigned at `init` or `join` and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A random ID for one run of a node's process, included in its reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// The metadata that a node reports at startup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Unique human-readable name.
    pub name: String,
    /// `host:port` of the transport between nodes.
    pub peer_address: String,
    /// URL of the node's API.
    pub api_url: String,
    /// URL of the node's metrics.
    pub metrics_url: String,
    /// Address on which listeners without `spec.addresses` are bound; `None` means all addresses.
    pub data_address: Option<IpAddr>,
    /// Version of the binary.
    pub version: String,
    /// Highest cluster level the binary supports.
    pub level: u32,
    /// Whether the node only votes, and serves no traffic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// Transport protocol of a socket group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// TCP
    Tcp,
    /// UDP
    Udp,
}

/// Where a socket group listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BindAddress {
    /// The node's configured data address (its default: all, which is `0.0.0.0` and `[::]`).
    NodeDefault,
    /// This address, even if the host does not have it yet.
    Exactly(IpAddr),
}

impl BindAddress {
    /// The address to bind on a node with this data address; `None` for the wildcard.
    pub fn resolve(self, data_address: Option<IpAddr>) -> Option<IpAddr> {
        match self {
            BindAddress::NodeDefault => data_address,
            BindAddress::Exactly(address) => Some(address),
        }
    }
}

/// Identity of a group of listening sockets: one per (protocol, address, port) on each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SocketKey {
    /// Transport protocol.
    pub protocol: Protocol,
    /// The bind address.
    pub address: BindAddress,
    /// 1..=65535
    pub port: u16,
}

/// The result of binding a socket group on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindResult {
    /// The sockets are listening.
    Bound,
    /// Binding failed, and is retried with backoff.
    Failed(BindFailure),
}

/// A bind error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindFailure {
    /// The address and port that failed, such as `127.0.0.2:5432`.
    pub address: String,
    /// The OS error number.
    pub errno: i32,
    /// Its name and meaning, such as `EADDRINUSE: address already in use`.
    pub message: String,
}

impl BindFailure {
    /// The `errno` of a listener that this node cannot forward in the kernel; no system call has it.
    pub const NOT_FORWARDED: i32 = -1;
}

/// A member's current Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The Raft leader.
    Leader,
    /// Votes and follows (or is a candidate).
    Follower,
    /// Receives the log and does not vote.
    Learner,
}

/// A node's local statistics. Fetched by peer RPC, never replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStats {
    /// Raft term that the node knows of.
    #[serde(default)]
    pub term: u64,
    /// Log index the node has applied.
    pub applied_index: u64,
    /// Live sessions on its data plane.
    pub sessions: u64,
    /// The table generation that all of its workers use.
    pub plan_generation: u64,
    /// The active generation in its applied state.
    pub active_generation: u64,
    /// The prepared generation in its applied state, if any.
    pub prepared_generation: Option<u64>,
    /// Its I/O driver; `None` while its data plane is not running.
    #[serde(default)]
    pub driver: Option<DriverInfo>,
    /// TLS-terminated sessions that processes from before its in-place upgrades still relay.
    #[serde(default)]
    pub old_process_sessions: u64,
    /// Addresses from which it connects to endpoints.
    #[serde(default)]
    pub source_addresses: Vec<IpAddr>,
    /// Faults of its host, each as a reason and a cause. Use [`NodeStats::add_host_problem`] and [`NodeStats::explained_problems`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_problems: Vec<(String, String)>,
    /// The remedy of each, by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_remedies: BTreeMap<String, String>,
    /// When each of them began, by reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_problems_since: Vec<(String, guideway_resources::meta::UnixMillis)>,
}

impl NodeStats {
    /// Adds a fault of the host.
    pub fn add_host_problem(&mut self, reason: &str, explanation: Explanation) {
        self.host_problems.push((reason.to_owned(), explanation.cause));
        self.host_remedies.insert(reason.to_owned(), explanation.remedy);
    }

    /// The faults of the host, each after its reason.
    pub fn explained_problems(&self) -> impl Iterator<Item = (&str, Explanation)> {
        self.host_problems.iter().map(|(reason, cause)| {
            let remedy = self.host_remedies.get(reason).cloned().unwrap_or_default();
            (reason.as_str(), Explanation::new(cause, remedy))
        })
    }
}

/// A node's I/O driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverInfo {
    /// `io_uring` or `epoll`.
    pub name: String,
    /// Why this driver was selected, in human-readable form.
    pub reason: String,
}
