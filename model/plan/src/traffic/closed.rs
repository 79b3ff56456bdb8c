//! Recently closed sessions, and queries on them.

use std::cmp::Reverse;
use std::fmt;
use std::net::SocketAddr;

use guideway_resources::meta::UnixMillis;
use serde::{Deserialize, Serialize};

use crate::node::{Incarnation, NodeId, Protocol};
use crate::plan::ListenerName;
pub use crate::session::address_match::AddressMatch;
use crate::session::{LocalSessionId, Performance, ServerMatch, SessionId, SessionUid, is_default};

/// A class of close reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// An orderly close, or one that an operator or a policy asked for.
    Normal,
    /// Refused by an ACL, a limit or client certificate verification.
    Denied,
    /// A timeout expired.
    Timeout,
    /// The client or the endpoint reset the connection.
    Reset,
    /// Any other failure.
    Failed,
}

/// Identifies a closed session, and orders sessions by their end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClosedId {
    /// When it ended, by its node's clock.
    pub closed: UnixMillis,
    /// The node that carried it.
    pub node: NodeId,
    /// Unique within one run of the node.
    pub serial: u64,
}

/// A session that has ended, or was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedSession {
    /// Identity.
    pub id: ClosedId,
    /// TCP for connections, UDP for flows.
    pub protocol: Protocol,
    /// The listener that accepted it.
    pub listener: ListenerName,
    /// `namespace/name` of the route; empty without one.
    pub route: String,
    /// The client, from the PROXY header if there was one.
    pub client: SocketAddr,
    /// The ID that it had on its node while it was open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<LocalSessionId>,
    /// The ID that it had in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<SessionUid>,
    /// The node's incarnation. The data plane does not know it, so the node adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Incarnation>,
    /// The port that the client dialled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub port: u16,
    /// The node's address toward the endpoint; `None` without an endpoint, and with DirectReturn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SocketAddr>,
    /// The last endpoint that was tried.
    pub endpoint: Option<SocketAddr>,
    /// The endpoints that did not accept it, and the one at which it ended with an error.
    pub failed_endpoints: Vec<SocketAddr>,
    /// Whether a connection attempt failed, even if a later one succeeded.
    pub connect_failed: bool,
    /// Connection attempts.
    pub tries: u8,
    /// errno of the last failed attempt.
    pub connect_errno: Option<u16>,
    /// The server name in the ClientHello.
    pub sni: Option<String>,
    /// Bytes received from the client.
    pub bytes_from_client: u64,
    /// Bytes received from the endpoint; `None` if replies bypass the node, or only a lost node has counted them.
    pub bytes_from_endpoint: Option<u64>,
    /// Time from the accept to the end.
    pub duration_ms: u64,
    /// The close reason.
    pub reason: String,
    /// The class of the close reason.
    pub outcome: Outcome,
    /// Whether the close reason counts as an error.
    pub error: bool,
    /// Response time, round-trip times and retransmissions.
    #[serde(default)]
    pub performance: Performance,
}

/// A request for the newest closed sessions that pass every test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedQuery {
    /// Each field with whether it must match, or must not.
    pub tests: Vec<(ClosedField, bool)>,
    /// Only sessions before this one, which ended the previous page.
    pub before: Option<ClosedId>,
    /// Maximum number of sessions.
    pub limit: usize,
    /// Only the oldest record of each listener and route that has lost older ones. The newest of these tells from when the
    /// records are complete.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at_eviction: bool,
}

/// A field of a closed session, with the value that it is compared to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClosedField {
    /// [`ClosedSession::id`] as text.
    Name(String),
    /// [`ClosedSession::namespace`]
    Namespace(String),
    /// The node.
    Node(NodeId),
    /// The protocol.
    Protocol(Protocol),
    /// The Gateway or ListenerSet.
    Gateway(NameMatch),
    /// The listener's name.
    Listener(String),
    /// The route.
    Route(NameMatch),
    /// The client.
    Client(AddressMatch),
    /// The last endpoint.
    Endpoint(AddressMatch),
    /// The server of the last endpoint.
    Server(ServerMatch),
    /// Any of [`ClosedSession::failed_endpoints`].
    FailedEndpoint(AddressMatch),
    /// The server of any of them.
    FailedServer(ServerMatch),
    /// [`ClosedSession::connect_failed`]
    ConnectFailed(bool),
    /// The close reason.
    Reason(String),
    /// The class of the close reason.
    Outcome(Outcome),
    /// [`ClosedSession::error`]
    Error(bool),
    /// [`ClosedSession::session_id`], or an earlier name.
    Session(SessionId),
    /// [`ClosedSession::uid`]
    Uid(SessionUid),
    /// The port that the client dialled.
    Port(u16),
    /// The address that the endpoint saw as its client.
    Source(AddressMatch),
    /// The client or the source.
    Address(AddressMatch),
}

/// `name`, or `namespace/name`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameMatch(pub String);

impl ClosedId {
    /// Parses what `Display` writes.
    pub fn parse(text: &str) -> Option<ClosedId> {
        let (closed, rest) = text.split_once('-')?;
        let (node, serial) = rest.split_once('-')?;
        Some(ClosedId {
            closed: UnixMillis(closed.parse().ok()?),
            node: NodeId(node.parse().ok()?),
            serial: serial.parse().ok()?,
        })
    }
}

impl fmt::Display for ClosedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.closed.0, self.node, self.serial)
    }
}

impl ClosedSession {
    /// The namespace of its route, or without one that of its listener.
    pub fn namespace(&self) -> &str {
        match self.route.split_once('/') {
            Some((namespace, _)) => namespace,
            None => &self.listener.namespace,
        }
    }

    /// The name that it had while it was open.
    pub fn session_id(&self) -> Option<SessionId> {
        Some(SessionId {
            node: self.id.node,
            incarnation: self.incarnation?,
            local: self.session?,
        })
    }

    fn has(&self, field: &ClosedField) -> bool {
        match field {
            ClosedField::Name(name) => ClosedId::parse(name) == Some(self.id),
            ClosedField::Namespace(namespace) => self.namespace() == namespace.as_str(),
            ClosedField::Node(node) => self.id.node == *node,
            ClosedField::Protocol(protocol) => self.protocol == *protocol,
            ClosedField::Gateway(wanted) => wanted.matches(&self.listener.namespace, &self.listener.gateway),
            ClosedField::Listener(name) => self.listener.listener == *name,
            ClosedField::Route(wanted) => {
                let (namespace, name) = self.route.split_once('/').unwrap_or_default();
                wanted.matches(namespace, name)
            }
            ClosedField::Client(wanted) => wanted.matches(self.client),
            ClosedField::Endpoint(wanted) => self.endpoint.is_some_and(|endpoint| wanted.matches(endpoint)),
            ClosedField::Server(wanted) => self
                .endpoint
                .is_some_and(|endpoint| wanted.matches(self.namespace(), endpoint)),
            ClosedField::FailedEndpoint(wanted) => self.failed_endpoints.iter().any(|one| wanted.matches(*one)),
            ClosedField::FailedServer(wanted) => {
                (self.failed_endpoints.iter()).any(|one| wanted.matches(self.namespace(), *one))
            }
            ClosedField::ConnectFailed(wanted) => self.connect_failed == *wanted,
            ClosedField::Reason(reason) => self.reason == *reason,
            ClosedField::Outcome(outcome) => self.outcome == *outcome,
            ClosedField::Error(wanted) => self.error == *wanted,
            ClosedField::Uid(uid) => self.uid == Some(*uid),
            ClosedField::Session(id) if self.uid.is_some_and(|uid| id.is_name_of(self.protocol, uid)) => true,
            ClosedField::Session(id) => {
                (self.id.node, self.session) == (id.node, Some(id.local))
                    && self.incarnation.is_none_or(|own| own == id.incarnation)
            }
            ClosedField::Port(port) => self.port == *port,
            ClosedField::Address(wanted) => {
                wanted.matches(self.client) || self.source.is_some_and(|source| wanted.matches(source))
            }
            ClosedField::Source(wanted) => {
                let is_direct = self.bytes_from_endpoint.is_none();
                (self.source.or(is_direct.then_some(self.client))).is_some_and(|source| wanted.matches(source))
            }
        }
    }
}

impl ClosedQuery {
    /// The selected sessions, newest first. Applied to the pages of several nodes, it merges them.
    pub fn page(&self, sessions: impl Iterator<Item = ClosedSession>) -> Vec<ClosedSession> {
        let selected = sessions.filter(|session| {
            self.before.is_none_or(|before| session.id < before)
                && self.tests.iter().all(|(field, wanted)| session.has(field) == *wanted)
        });
        let mut page: Vec<ClosedSession> = selected.collect();
        page.sort_unstable_by_key(|session| Reverse(session.id));
        page.truncate(self.limit);
        page
    }
}

impl NameMatch {
    fn matches(&self, namespace: &str, name: &str) -> bool {
        self.0 == name || self.0.split_once('/') == Some((namespace, name))
    }
}
