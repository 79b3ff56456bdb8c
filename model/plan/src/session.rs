//! Descriptions of active sessions. They are fetched from nodes on demand, and never replicated.

pub(crate) mod address_match;
mod events;
mod filter;
mod groups;
mod handover;
mod performance;
mod query;
mod rate_meter;
mod sort;
mod uid;

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use guideway_resources::certificate::ClientIdentity;
use guideway_resources::settings::ForwardingMode;
use serde::{Deserialize, Serialize};

use crate::node::{Incarnation, NodeId, Protocol};
use crate::plan::{ListenerName, Why};

pub use self::address_match::ServerMatch;
pub use self::events::{InvalidCursor, SessionEvent, SessionEventQuery, SessionEvents, WatchCursor, WatchCursors};
pub use self::filter::SessionFilter;
pub use self::groups::{GroupBuilder, GroupField, GroupKey, GroupPage, GroupQuery, GroupRank, GroupSums};
pub use self::handover::{Handover, HandoverFailure};
pub use self::performance::Performance;
pub use self::query::{NamedSession, PageBuilder, Position, SessionPage, SessionQuery};
pub use self::rate_meter::RateMeter;
pub use self::sort::{SessionSort, SortKey, SortValue};
pub use self::uid::{NoSessionUid, SessionUid};
pub use guideway_resources::network::Network;

/// A session's name, which is never reused. It changes when another node takes the session over, unlike its [`SessionUid`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId {
    /// The node that carries it.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The ID within that incarnation.
    pub local: LocalSessionId,
}

/// A session's ID within one node incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LocalSessionId {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The worker index.
    #[serde(rename = "seat")] // Released nodes read this name.
    pub worker: u16,
    /// The slot in the worker's session table.
    pub index: u32,
    /// Distinguishes successive sessions in the same slot.
    pub generation: u32,
}

impl LocalSessionId {
    /// Reserved worker indices for sessions that the kernel forwards.
    const FORWARDED: [(u16, ForwardingMode); 2] =
        [(0xffff, ForwardingMode::Nat), (0xfffe, ForwardingMode::DirectReturn)];

    /// The worker index of sessions that the kernel forwards in this mode; 0 for [`ForwardingMode::Proxy`].
    pub fn worker_of(mode: ForwardingMode) -> u16 {
        let mut reserved = LocalSessionId::FORWARDED.into_iter();
        reserved
            .find(|(_, other)| *other == mode)
            .map_or(0, |(worker, _)| worker)
    }

    /// The forwarding mode in which the session began; [`SessionRow::forwarding`] has the current one.
    pub fn forwarding(&self) -> ForwardingMode {
        let mut reserved = LocalSessionId::FORWARDED.into_iter();
        reserved
            .find(|(worker, _)| *worker == self.worker)
            .map_or(ForwardingMode::Proxy, |(_, mode)| mode)
    }

    /// Whether it is a proxied TCP connection, which no other node can take over.
    pub fn is_proxied_connection(&self) -> bool {
        self.protocol == Protocol::Tcp && self.forwarding() == ForwardingMode::Proxy
    }
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub enum SessionState {
    /// Waiting for a PROXY header or a ClientHello.
    Greeting,
    /// An endpoint is being dialed.
    Connecting,
    /// Relaying in both directions.
    Established,
    /// One side has shut down its sending direction.
    HalfClosed,
}

/// One live session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// Identity within its node.
    pub id: LocalSessionId,
    /// Identity in the cluster.
    pub uid: SessionUid,
    /// The listener that accepted it.
    pub listener: Arc<ListenerName>,
    /// `namespace/name` of the route; empty without one.
    pub route: Arc<str>,
    /// The client's address; with the PROXY protocol, the source in the header.
    pub client: SocketAddr,
    /// The sender of the PROXY header, if there was one.
    #[serde(default)]
    pub peer: Option<SocketAddr>,
    /// The endpoint; `None` until one is selected.
    pub endpoint: Option<SocketAddr>,
    /// The port that the client dialled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub port: u16,
    /// The node's address toward the endpoint; `None` before it connects, and with DirectReturn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SocketAddr>,
    /// Why the endpoint was selected.
    pub why: Option<Why>,
    /// Server name of the ClientHello.
    pub sni: Option<Arc<str>>,
    /// The preferred ALPN protocol.
    pub alpn: Option<Arc<str>>,
    /// The session's state.
    pub state: SessionState,
    /// Time since accept.
    pub age: Duration,
    /// Time since the last byte or datagram.
    pub idle: Duration,
    /// Bytes received from the client and from the endpoint.
    pub bytes: [u64; 2],
    /// The same per second, from the session's [`RateMeter`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub rates: [u64; 2],
    /// Datagrams or TCP segments (including empty ones) received from the client and from the endpoint. TCP reports 0
    /// in bulk listings.
    pub packets: [u64; 2],
    /// The handover to the kernel; `None` if the session keeps the mode in which it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// Whether it is a TCP connection on which no request waits: the endpoint has sent the last data, or the client has sent none.
    /// It is false with DirectReturn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_answered: bool,
}

/// Kernel statistics of a TCP connection (`TCP_INFO`, tcp(7)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TcpStats {
    /// Smoothed round-trip time in microseconds.
    pub rtt_us: u32,
    /// Its mean deviation in microseconds.
    pub rtt_deviation_us: u32,
    /// Total retransmitted segments.
    pub retransmits: u32,
    /// Congestion window in segments.
    pub congestion_window: u32,
    /// Unacknowledged segments.
    pub unacknowledged: u32,
}

/// A session with the details that lists omit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionDetail {
    /// The fields that lists include.
    pub row: SessionRow,
    /// The node's address that the client dialled.
    pub local: Option<SocketAddr>,
    /// The node's address toward the endpoint.
    pub source: Option<SocketAddr>,
    /// Statistics of the client and endpoint connections; `None` for UDP and before connecting.
    pub tcp: [Option<TcpStats>; 2],
    /// The table position at the first endpoint selection; `None` before it.
    pub place: Option<TablePosition>,
    /// The identity in the client's certificate.
    #[serde(default)]
    pub certificate: Option<ClientIdentity>,
    /// The current throughput, if measured.
    pub rates: Option<Rates>,
    /// Response time, round-trip times and retransmissions.
    #[serde(default)]
    pub performance: Performance,
}

/// A key's position in its pool's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePosition {
    /// The row.
    pub row: u32,
    /// The plan's active generation at the time; saturates at `u32::MAX`.
    pub generation: u32,
}

/// How to sample a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sampling {
    /// Take one sample.
    Glance,
    /// Take two samples, to measure throughput.
    Measure,
}

/// Throughput over a short interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    /// Bytes per second from the client and from the endpoint.
    pub bytes: [u64; 2],
    /// Datagrams or segments per second.
    pub packets: [u64; 2],
    /// The measurement interval.
    pub over: Duration,
}

impl Rates {
    /// The rates between two samples of a session, timed by its age; `None` unless `before` is the earlier one.
    pub fn between(before: &SessionRow, after: &SessionRow) -> Option<Rates> {
        let over = after.age.checked_sub(before.age).filter(|over| !over.is_zero())?;
        let micros = over.as_micros();
        let rate = |before: u64, after: u64| {
            let passed = u128::from(after.saturating_sub(before));
            u64::try_from(passed * 1_000_000 / micros).unwrap_or(u64::MAX)
        };
        let both = |before: [u64; 2], after: [u64; 2]| [0, 1].map(|side: usize| rate(before[side], after[side]));
        Some(Rates {
            bytes: both(before.bytes, after.bytes),
            packets: both(before.packets, after.packets),
            over,
        })
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.local.protocol {
            Protocol::Tcp => 't',
            Protocol::Udp => 'u',
        };
        let LocalSessionId {
            worker,
            index,
            generation,
            ..
        } = self.local;
        write!(
            f,
            "{}-{:x}-{protocol}{worker:x}-{index:x}-{generation:x}",
            self.node, self.incarnation.0
        )
    }
}

impl SessionRow {
    /// The namespace of its route; empty before it has one.
    pub fn route_namespace(&self) -> &str {
        self.route.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    /// The session's current forwarding mode. A handed-over session keeps the ID that the proxy gave it.
    pub fn forwarding(&self) -> ForwardingMode {
        match self.handover {
            Some(Handover::Done) => ForwardingMode::Nat,
            _ => self.id.forwarding(),
        }
    }

    /// Whether it is a TCP connection that the proxy still relays.
    pub fn ends_with_node(&self) -> bool {
        self.id.is_proxied_connection() && self.handover != Some(Handover::Done)
    }

    /// The namespace that the session belongs to: its route's, or without one that of its Gateway or ListenerSet.
    pub fn namespace(&self) -> &str {
        let route = self.route.split_once('/');
        route.map_or(&self.listener.namespace, |(namespace, _)| namespace)
    }

    /// Total bytes in both directions.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.bytes[0].saturating_add(self.bytes[1])
    }

    /// Mean bytes per second since accept; during the first second, the bytes so far.
    pub fn mean_rate(&self) -> u64 {
        let millis = self.age.as_millis().max(1000);
        let rate = u128::from(self.total_bytes()) * 1000 / millis;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

/// An invalid session query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {value:?}: {rule}")]
pub struct SessionQueryError {
    /// The invalid field.
    pub field: String,
    /// The invalid value.
    pub value: String,
    /// The rule that it breaks.
    pub rule: &'static str,
}

/// A malformed session name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a session is named NODE-START-THREAD-PLACE-COUNT, such as 1-5be8a1c0-t0-2a-1")]
pub struct NoSessionName;

impl FromStr for SessionId {
    type Err = NoSessionName;

    fn from_str(name: &str) -> Result<SessionId, NoSessionName> {
        let parts: Vec<&str> = name.split('-').collect();
        let [node, incarnation, worker, index, generation] = parts.as_slice() else {
            return Err(NoSessionName);
        };
        let (protocol, worker) = match worker.split_at_checked(1) {
            Some(("t", worker)) => (Protocol::Tcp, worker),
            Some(("u", worker)) => (Protocol::Udp, worker),
            _ => return Err(NoSessionName),
        };
        let long = |digits: &str, radix| u64::from_str_radix(digits, radix).map_err(|_| NoSessionName);
        let short = |digits: &str| u32::from_str_radix(digits, 16).map_err(|_| NoSessionName);
        Ok(SessionId {
            node: NodeId(long(node, 10)?),
            incarnation: Incarnation(long(incarnation, 16)?),
            local: LocalSessionId {
                protocol,
                worker: u16::from_str_radix(worker, 16).map_err(|_| NoSessionName)?,
                index: short(index)?,
                generation: short(generation)?,
            },
        })
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_reject_invalid_text() {
        for (protocol, name) in [(Protocol::Tcp, "3-ff-t1-2a-7"), (Protocol::Udp, "3-ff-u1-2a-7")] {
            let id = SessionId {
                node: NodeId(3),
                incarnation: Incarnation(255),
                local: LocalSessionId {
                    protocol,
                    worker: 1,
                    index: 42,
                    generation: 7,
                },
            };
            assert_eq!(id.to_string(), name);
            assert_eq!(name.parse(), Ok(id));
        }
        for name in [
            "",
            "3",
            "3-ff-t1-2a",
            "3-ff-x1-2a-7",
            "3-ff--2a-7",
            "3-ff-t1-2a-7-1",
            "a-ff-t1-2a-7",
        ] {
            assert_eq!(name.parse::<SessionId>(), Err(NoSessionName), "{name}");
        }
    }
}
