//! guideway.dev/v1alpha1 Drain: gracefully drains an endpoint, a Backend, a server or a node.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::GatewayDuration;
use super::rules::{IMMUTABLE, Rules, check_endpoint_address};
use super::time_span::DurationBounds;
use crate::format;
use crate::meta::{Condition, ObjectMeta, Timestamp, UnixMillis, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 Drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: DrainSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: DrainStatus,
}

/// `spec` of a Drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainSpec {
    /// What to drain; immutable.
    pub target: DrainTarget,
    /// How long to wait for sessions to end, counted from the creation of the Drain. It closes nothing unless `atDeadline` is
    /// `Close`. Default: no deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<GatewayDuration>,
    /// What happens to the remaining sessions at the deadline.
    #[serde(default)]
    pub at_deadline: AtDeadline,
    /// Closes a TCP session with a FIN once the endpoint has sent the last data and nothing has passed for this long, so that no
    /// request loses its answer. It cannot see an open transaction, and closes no DirectReturn session. Default: off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_idle_after: Option<GatewayDuration>,
    /// What happens to the clients that client-IP affinity ties to the endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub affinity: DrainAffinity,
    /// The rate at which sessions are closed.
    #[serde(default)]
    pub pace: DrainPace,
    /// What happens to UDP flows.
    #[serde(default)]
    pub udp: DrainUdp,
    /// Drain even the last healthy endpoint of a route's backendRef, the last live node, or a target that does not exist yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force: bool,
}

/// What to drain; set exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainTarget {
    /// One endpoint, in every Backend and Service that lists it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<DrainEndpoint>,
    /// Every endpoint of a Backend, also where other objects list it. An endpoint that is removed from the Backend stays drained
    /// until the Drain is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backend: Option<DrainBackend>,
    /// Every endpoint of a server, including those that are added later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<DrainServer>,
    /// A node of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<DrainNode>,
}

/// An endpoint to drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainEndpoint {
    /// Address.
    #[schemars(with = "String", ip)]
    pub ip: IpAddr,
    /// Port.
    #[schemars(range(min = 1))]
    pub port: u16,
}

/// A Backend to drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainBackend {
    /// Namespace of the Backend.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: String,
    /// Name of the Backend.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub name: String,
}

/// A server to drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainServer {
    /// The namespace of the server, and the only one whose routes are affected. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: Option<String>,
    /// The name of the server, or one of its host names or IP addresses.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A node to drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainNode {
    /// Name of the node.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// What happens to the remaining sessions at the deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AtDeadline {
    /// They stay until they end.
    #[default]
    Keep,
    /// They are closed, at the Drain's pace.
    Close,
}

/// What happens to the clients that client-IP affinity ties to a draining endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrainAffinity {
    /// Their next session goes to another endpoint.
    #[default]
    Move,
    /// Their new sessions reach the endpoint until their affinity expires or the deadline passes. The Drain waits for that.
    Keep,
}

/// The rate at which sessions are closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainPace {
    /// Sessions closed per second across the cluster; shared by the nodes that still have sessions.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub sessions_per_second: u32,
    /// Random jitter of each close, in percent of the interval between two closes.
    #[schemars(range(max = 100))]
    pub jitter_percent: u8,
}

/// What happens to UDP flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum DrainUdp {
    /// They stay until they are idle, or closed at the deadline.
    #[default]
    KeepUntilIdle,
    /// Each goes to another endpoint with its next datagram.
    Rechoose,
}

/// `status` of a Drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainStatus {
    /// Progress of the drain.
    pub phase: DrainPhase,
    /// Remaining sessions, by node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["node"]))]
    pub remaining: Vec<DrainRemaining>,
    /// Endpoints that were removed from the Backend during the drain, in order of removal; they stay drained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["ip", "port"]))]
    pub departed: Vec<DrainEndpoint>,
    /// When the drain started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When the deadline passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<Timestamp>,
    /// When `remaining` last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_at: Option<Timestamp>,
    /// Estimated completion time, from the last two reports or from the closing rate; absent once that time has passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated_end: Option<Timestamp>,
    /// `Accepted`, `Drained`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Progress of a Drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrainPhase {
    /// Waiting for sessions to end.
    #[default]
    Draining,
    /// The deadline has passed, and the remaining sessions are being closed.
    Closing,
    /// No session is left.
    Drained,
    /// The deadline has passed, and the remaining sessions stay open.
    Kept,
}

/// Remaining sessions on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainRemaining {
    /// Name of the node.
    pub node: String,
    /// Number of sessions.
    pub sessions: u64,
    /// How many of them are TCP sessions whose endpoint sent the last data, at least a second ago.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idle: u64,
    /// Number of clients that `affinity: Keep` still sends to the endpoints, with or without a session.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kept_clients: u64,
}

/// What a Drain waits for on one node, besides the number of sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainDetails {
    /// See [`DrainRemaining::idle`].
    pub idle: u64,
    /// See [`DrainRemaining::kept_clients`].
    pub kept_clients: u64,
}

/// The target of a Drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drained<'a> {
    /// One endpoint.
    Endpoint(SocketAddr),
    /// A Backend.
    Backend {
        /// Its namespace.
        namespace: &'a str,
        /// Its name.
        name: &'a str,
    },
    /// A server.
    Server {
        /// Its namespace; `None` for all.
        namespace: Option<&'a str>,
        /// Its name, host name or IP address.
        name: &'a str,
    },
    /// The node of this name.
    Node(&'a str),
}

impl Drain {
    /// The absolute deadline. Creation timestamps have one-second resolution, so it counts from the end of that second:
    /// closing late is better than early.
    pub fn deadline(&self) -> Option<UnixMillis> {
        let span = self.spec.deadline.as_ref()?.length();
        let created = self.metadata.creation_timestamp.unwrap_or_default().unix_seconds;
        let created = u64::try_from(created).unwrap_or(0).saturating_mul(1000);
        let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        Some(UnixMillis(created.saturating_add(999).saturating_add(span)))
    }

    /// Remaining sessions in the cluster; `None` before the first report.
    pub fn remaining(&self) -> Option<u64> {
        let remaining = self.status.remaining.iter().map(|node| node.sessions);
        remaining.reduce(u64::saturating_add)
    }

    /// The idle sessions and kept clients of all nodes.
    pub fn details(&self) -> DrainDetails {
        let nodes = self.status.remaining.iter();
        nodes.fold(DrainDetails::default(), |sum, node| DrainDetails {
            idle: sum.idle.saturating_add(node.idle),
            kept_clients: sum.kept_clients.saturating_add(node.kept_clients),
        })
    }
}

impl DrainTarget {
    /// The target; `None` if none is set, which admission refuses.
    pub fn drained(&self) -> Option<Drained<'_>> {
        if let Some(endpoint) = &self.endpoint {
            return Some(Drained::Endpoint(endpoint.address()));
        }
        if let Some(DrainBackend { namespace, name }) = &self.backend {
            return Some(Drained::Backend { namespace, name });
        }
        if let Some(DrainServer { namespace, name }) = &self.server {
            let namespace = namespace.as_deref();
            return Some(Drained::Server { namespace, name });
        }
        self.node.as_ref().map(|node| Drained::Node(&node.name))
    }

    /// The only namespace whose routes are affected, if there is one.
    pub fn namespace(&self) -> Option<&str> {
        self.server.as_ref()?.namespace.as_deref()
    }
}

impl DrainEndpoint {
    /// Its canonical address.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip.to_canonical(), self.port)
    }
}

impl From<SocketAddr> for DrainEndpoint {
    fn from(address: SocketAddr) -> Self {
        DrainEndpoint {
            ip: address.ip(),
            port: address.port(),
        }
    }
}

impl fmt::Display for Drained<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Drained::Endpoint(address) => write!(f, "endpoint {address}"),
            Drained::Backend { namespace, name } => write!(f, "Backend {namespace}/{name}"),
            Drained::Server {
                namespace: Some(namespace),
                name,
            } => write!(f, "server {name:?} of namespace {namespace}"),
            Drained::Server { namespace: None, name } => write!(f, "server {name:?}"),
            Drained::Node(name) => write!(f, "node {name:?}"),
        }
    }
}

impl Default for DrainPace {
    fn default() -> Self {
        DrainPace {
            sessions_per_second: 50,
            jitter_percent: 20,
        }
    }
}

impl Rules for Drain {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let target = &self.spec.target;
        let named = [
            target.endpoint.is_some(),
            target.backend.is_some(),
            target.server.is_some(),
            target.node.is_some(),
        ];
        match named.into_iter().filter(|named| *named).count() {
            1 => {}
            0 => errors.required(
                "spec.target",
                "endpoint, backend, server or node must be set: exactly one of them names what to drain",
            ),
            _ => errors.forbidden(
                "spec.target",
                "must have exactly one of endpoint, backend, server and node; create a Drain for each",
            ),
        }
        if let Some(endpoint) = &target.endpoint {
            check_endpoint_address(endpoint.ip, "spec.target.endpoint.ip", errors);
        }
        DurationBounds::LAST.check(self.spec.deadline.as_ref(), "spec.deadline", errors);
        DurationBounds::CLOSE_IDLE.check(self.spec.close_idle_after.as_ref(), "spec.closeIdleAfter", errors);
        if target.node.is_some() && self.spec.affinity == DrainAffinity::Keep {
            errors.forbidden(
                "spec.affinity",
                "must not be Keep for a node, whose clients keep their endpoints anyway; leave it out",
            );
        }
    }

    fn check_update(&self, old: &Self, errors: &mut FieldErrors) {
        if self.spec.target != old.spec.target {
            let found = |target: &DrainTarget| target.drained().map(|drained| drained.to_string()).unwrap_or_default();
            errors.broken_rule(
                "spec.target",
                IMMUTABLE,
                format_args!(
                    "it is {} and cannot become {}; create another Drain",
                    found(&old.spec.target),
                    found(&self.spec.target)
                ),
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
