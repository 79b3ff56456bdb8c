//! Session filters: field selectors and numeric comparisons.

mod parse;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use guideway_resources::settings::ForwardingMode;
use serde::{Deserialize, Serialize};

use super::address_match::{AddressMatch, ServerMatch};
use super::{SessionId, SessionQueryError, SessionRow, SessionState, SessionUid};
use crate::node::{NodeId, Protocol};
use crate::plan::Why;

/// Matches the sessions that satisfy every predicate. The default matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionFilter {
    tests: Vec<Test>,
}

/// One predicate on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Test {
    field: Field,
    /// Whether the match is inverted.
    negated: bool,
}

/// A session field and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Field {
    /// ID or name of the node.
    Node(String),
    /// Name of the listener in its Gateway or ListenerSet.
    Listener(String),
    /// Gateway or ListenerSet.
    Gateway(Named),
    /// Route.
    Route(Named),
    /// Namespace of the session.
    Namespace(String),
    Endpoint(AddressMatch),
    Server(ServerMatch),
    Client(AddressMatch),
    Protocol(Protocol),
    State(SessionState),
    /// Server name, in lower case.
    Sni(String),
    Why(Why),
    Age(Bound<Duration>),
    Idle(Bound<Duration>),
    /// Total of both directions.
    Bytes(Bound<u64>),
    /// The port that the client dialled.
    Port(u16),
    /// The address that the endpoint sees as its client.
    Source(AddressMatch),
    /// The client or the source.
    Address(AddressMatch),
    Id(SessionUid),
    /// A name that it has or has had.
    Name(SessionId),
    /// Another node would continue the session.
    Survives {
        has_peer: bool,
    },
}

/// A name with an optional namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Named {
    namespace: Option<String>,
    name: String,
}

/// An exclusive numeric bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Bound<T> {
    MoreThan(T),
    LessThan(T),
}

impl SessionFilter {
    /// Parses a kubectl field selector: comma-separated terms such as `client=10.0.0.0/8`, `state!=Established` and
    /// `age>5m` (or `age=>5m` where only `=` is allowed). An empty selector matches all sessions.
    ///
    /// # Errors
    /// The first invalid term, with its field, value and rule.
    pub fn parse(selector: &str) -> Result<SessionFilter, SessionQueryError> {
        SessionFilter::parse_with(selector, &|_| None)
    }

    /// Like [`SessionFilter::parse`], and `endpoint` may be a name that `servers` knows.
    ///
    /// # Errors
    /// The first invalid term.
    pub fn parse_with(selector: &str, servers: parse::Servers<'_>) -> Result<SessionFilter, SessionQueryError> {
        Ok(SessionFilter {
            tests: parse::tests(selector, servers)?,
        })
    }

    /// The session with this ID, or that has had this name on any node; `None` if the text is neither.
    pub fn of_session(text: &str) -> Option<SessionFilter> {
        let name = || text.parse::<SessionId>().ok().filter(|name| name.to_string() == text);
        let field = text.parse().ok().map(Field::Id).or_else(|| name().map(Field::Name))?;
        Some(SessionFilter {
            tests: vec![Test { field, negated: false }],
        })
    }

    /// The conjunction of both filters.
    #[must_use]
    pub fn and(mut self, other: SessionFilter) -> SessionFilter {
        self.tests.extend(other.tests);
        self
    }

    /// Only sessions in this namespace.
    #[must_use]
    pub fn in_namespace(mut self, namespace: &str) -> SessionFilter {
        let field = Field::Namespace(namespace.to_owned());
        self.tests.push(Test { field, negated: false });
        self
    }

    /// The one namespace whose sessions can match.
    pub fn namespace(&self) -> Option<&str> {
        self.tests.iter().find_map(|test| match &test.field {
            Field::Namespace(namespace) if !test.negated => Some(namespace.as_str()),
            _ => None,
        })
    }

    /// Only sessions on this node.
    #[must_use]
    pub fn on_node(mut self, node: NodeId) -> SessionFilter {
        let field = Field::Node(node.0.to_string());
        self.tests.push(Test { field, negated: false });
        self
    }

    /// Only sessions to this endpoint.
    #[must_use]
    pub fn to_endpoint(mut self, endpoint: SocketAddr) -> SessionFilter {
        let field = Field::Endpoint(AddressMatch::Socket(canonical(endpoint)));
        self.tests.push(Test { field, negated: false });
        self
    }

    /// The filter for a cluster with one live node, where no session survives.
    #[must_use]
    pub fn without_peers(mut self) -> SessionFilter {
        for test in &mut self.tests {
            if let Field::Survives { has_peer } = &mut test.field {
                *has_peer = false;
            }
        }
        self
    }

    /// Whether a node's sessions can match. Other nodes need not be queried.
    pub fn wants_node(&self, node: NodeId, name: &str) -> bool {
        self.tests.iter().all(|test| match &test.field {
            Field::Node(wanted) => (wanted == name || wanted.parse() == Ok(node.0)) != test.negated,
            _ => true,
        })
    }

    /// The first filtered field that changes during a session. A watch cannot report when such a filter starts or stops
    /// matching.
    pub fn changing_field(&self) -> Option<&'static str> {
        self.tests.iter().find_map(|test| match &test.field {
            Field::State(_) => Some("state"),
            Field::Age(_) => Some("age"),
            Field::Idle(_) => Some("idle"),
            Field::Bytes(_) => Some("bytes"),
            Field::Survives { .. } => Some("survives"),
            Field::Node(_)
            | Field::Id(_)
            | Field::Name(_)
            | Field::Port(_)
            | Field::Source(_)
            | Field::Address(_)
            | Field::Listener(_)
            | Field::Gateway(_)
            | Field::Route(_)
            | Field::Namespace(_)
            | Field::Endpoint(_)
            | Field::Server(_)
            | Field::Client(_)
            | Field::Protocol(_)
            | Field::Sni(_)
            | Field::Why(_) => None,
        })
    }

    /// Whether a session matches, assuming that its node does.
    pub fn matches(&self, row: &SessionRow) -> bool {
        self.tests.iter().all(|test| match &test.field {
            // Rows do not include the node; see `wants_node`.
            Field::Node(_) => true,
            field => field.matches(row) != test.negated,
        })
    }
}

impl Field {
    fn matches(&self, row: &SessionRow) -> bool {
        match self {
            Field::Node(_) => true,
            Field::Listener(name) => row.listener.listener == *name,
            Field::Gateway(named) => named.matches(&row.listener.namespace, &row.listener.gateway),
            Field::Route(named) => {
                let route = row.route.split_once('/');
                route.is_some_and(|(namespace, name)| named.matches(namespace, name))
            }
            Field::Namespace(namespace) => row.namespace() == namespace,
            Field::Endpoint(wanted) => row.endpoint.is_some_and(|endpoint| wanted.matches(endpoint)),
            Field::Server(wanted) => row
                .endpoint
                .is_some_and(|endpoint| wanted.matches(row.namespace(), endpoint)),
            Field::Client(wanted) => wanted.matches(row.client),
            Field::Port(port) => row.port == *port,
            Field::Id(uid) => row.uid == *uid,
            Field::Name(name) => name.is_name_of(row.id.protocol, row.uid),
            Field::Source(wanted) if row.forwarding() == ForwardingMode::DirectReturn => wanted.matches(row.client),
            Field::Source(wanted) => row.source.is_some_and(|source| wanted.matches(source)),
            Field::Address(wanted) => {
                wanted.matches(row.client) || row.source.is_some_and(|source| wanted.matches(source))
            }
            Field::Survives { has_peer } => *has_peer && row.forwarding() != ForwardingMode::Proxy,
            Field::Protocol(protocol) => row.id.protocol == *protocol,
            Field::State(state) => row.state == *state,
            Field::Sni(name) => row.sni.as_ref().is_some_and(|sni| sni.eq_ignore_ascii_case(name)),
            Field::Why(why) => row.why == Some(*why),
            Field::Age(bound) => bound.contains(row.age),
            Field::Idle(bound) => bound.contains(row.idle),
            Field::Bytes(bound) => bound.contains(row.total_bytes()),
        }
    }
}

impl Named {
    fn matches(&self, namespace: &str, name: &str) -> bool {
        self.name == name && self.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
    }
}

impl<T: PartialOrd> Bound<T> {
    fn contains(&self, value: T) -> bool {
        match self {
            Bound::MoreThan(bound) => value > *bound,
            Bound::LessThan(bound) => value < *bound,
        }
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    let ip: IpAddr = address.ip().to_canonical();
    SocketAddr::new(ip, address.port())
}
