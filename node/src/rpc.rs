//! Peer RPCs for unreplicated data: sessions, traffic statistics, probes and user Events.
//!
//! Requests and responses are JSON over [`Consensus::call_peer`](guideway_consensus::Consensus::call_peer). A few of the users' are
//! handled at a time; the rest queue until their callers time out. A fan-out returns the responses that arrive
//! in time, and lists the missing nodes.

pub(crate) mod addresses;
mod client;
pub(crate) mod diagnostics;
mod drains;
mod limits;
mod phase;
mod rebalance;
mod rollout;
mod server;
mod session_events;
pub(crate) mod timed_pages;
pub(crate) mod trace;

use std::net::SocketAddr;

use bytes::Bytes;
use guideway_api::ports::{AuditPage, AuditQuery, DiagnosticFiles, RolloutQuery, RouteObservation, TraceResponse};
use guideway_consensus::Consensus;
use guideway_duties::eligibility::{Offer, QUERY_INTERVAL, Query};
use guideway_duties::rebalance::{Closes, NodeCount};
use guideway_plan::health::{CheckTarget, Met};
use guideway_plan::session::{
    GroupPage, GroupQuery, LocalSessionId, Sampling, SessionDetail, SessionEventQuery, SessionEvents, SessionPage,
    SessionQuery,
};
use guideway_plan::trace::TraceQuery;
use guideway_plan::traffic::{ClosedQuery, ClosedSession, Stats, StatsQuery};
use guideway_plan::{Incarnation, NodeId};
use guideway_resources::ObjectKey;
use guideway_resources::meta::Uid;
use guideway_resources::resource::AcmeChallenge;
use guideway_state::Command;
use guideway_state::impact::EffectCounts;
use guideway_state::user_event::UserEvent;
use serde::{Deserialize, Serialize};

pub(crate) use self::client::RpcClient;
pub(crate) use self::phase::{Phase, Replica};
pub(crate) use self::server::RpcServer;
use crate::data_path::ChallengeState;

/// A request to one node. Variant and field names are part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RpcRequest {
    /// A page of its sessions.
    Sessions(SessionQuery),
    /// The same by age or idle time.
    TimedSessions(SessionQuery),
    /// The first groups of its sessions.
    SessionGroups(GroupQuery),
    /// Session open and close events.
    SessionEvents(SessionEventQuery),
    /// The details of one session.
    Session {
        /// The incarnation that issued the session IDs.
        incarnation: Incarnation,
        id: LocalSessionId,
        /// Whether to measure throughput too.
        #[serde(rename = "look")]
        sampling: Sampling,
    },
    /// Closes sessions with the reason `killed`.
    Close {
        /// The incarnation that issued the session IDs.
        incarnation: Incarnation,
        ids: Vec<LocalSessionId>,
    },
    /// Session counts.
    Count {
        /// Endpoints to count individually.
        endpoints: Vec<SocketAddr>,
        /// Endpoints whose sessions are also counted for the routes of one namespace.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        within: Vec<(String, SocketAddr)>,
    },
    /// Whether it answers all of these ACME challenges.
    AcmeChallenges(Vec<AcmeChallenge>),
    /// A route's connections and errors, for a Rebalance.
    RebalanceCount(ObjectKey),
    /// Closes a route's idlest connections over one round, with the reason `rebalanced`.
    RebalanceClose {
        /// The Rebalance. Nothing is closed once it has ended.
        rebalance: Uid,
        closes: Closes,
    },
    /// The user actions that the node's API has recorded.
    #[serde(rename = "Deeds")]
    UserEvents,
    /// Lines of its audit log.
    AuditLines(AuditQuery),
    /// Its part of a support bundle.
    Diagnostics,
    /// The last probe result and the ejections of an endpoint.
    Met(CheckTarget),
    /// The same. If that result is old, the node also brings its next probe forward.
    FreshProbe(CheckTarget),
    /// Starts or renews a packet trace, and reads its events.
    Trace(TraceQuery),
    /// Its traffic statistics.
    TrafficStats(StatsQuery),
    /// A page of its recently closed sessions.
    ClosedSessions(ClosedQuery),
    /// The faults that impair its floating addresses.
    AddressFaults,
    /// The address faults of another node, which the requester cannot reach.
    AddressFaultsOf(NodeId),
    /// Its connections on floating addresses, and who still sends to these.
    AddressUse(std::collections::BTreeSet<std::net::IpAddr>),
    /// Whether it serves a change. It has no result until it does.
    Rollout(RolloutQuery),
    /// Predicts the effect of commands on the node's sessions.
    Impact {
        /// Applied in order.
        commands: Vec<Command>,
    },
}

/// The response to an [`RpcRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RpcResponse {
    Sessions(SessionPage),
    TimedSessions(timed_pages::TimedPage),
    SessionGroups(GroupPage),
    /// Sessions that have opened and closed.
    SessionEvents(SessionEvents),
    /// One session; `None` if it has ended.
    Session(Option<Box<SessionDetail>>),
    /// How many were closed; the others had ended.
    Closed(usize),
    /// Session counts.
    Count {
        /// The total.
        all: u64,
        /// Per requested endpoint.
        at: Vec<(SocketAddr, u64)>,
        /// The idle ones among each of them, where that is not zero.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        idle_at: Vec<(SocketAddr, u64)>,
        /// One element for each of the request's `within`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        within: Vec<NamespaceCount>,
        /// The idle proxied connections, if the node is draining.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idle: Option<u64>,
    },
    AcmeChallenges(ChallengeState),
    RebalanceCount(NodeCount),
    /// How many connections were closed.
    RebalanceClosed(u64),
    /// The user actions that the node's API has recorded.
    #[serde(rename = "Deeds")]
    UserEvents(Vec<UserEvent>),
    /// Lines of its audit log; `None` if it keeps none.
    AuditLines(Option<AuditPage>),
    Diagnostics(DiagnosticFiles),
    /// The last probe result and the ejections of an endpoint.
    Met(Met),
    /// One element for each key of the query.
    TrafficStats(Vec<Option<Stats>>),
    Trace(TraceResponse),
    /// Newest first.
    ClosedSessions(Vec<ClosedSession>),
    /// Session counts by predicted effect.
    Impact(EffectCounts),
    AddressFaults(Offer),
    AddressUse(addresses::AddressUse),
    /// One element for each route of the query.
    Rollout(Vec<RouteObservation>),
    /// No result: the data plane is not running, the request is from another version, or a worker timed out.
    Nothing,
}

/// The sessions of one namespace's routes to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NamespaceCount {
    /// All of them.
    pub sessions: u64,
    /// The idle ones.
    pub idle: u64,
}

/// The response to a query; `None` if there is none in time.
pub(crate) async fn offer(consensus: &Consensus, query: Query) -> Option<Offer> {
    let Some(via) = query.via else {
        return direct_offer(consensus, query.peer).await;
    };
    let request = encode(&RpcRequest::AddressFaultsOf(query.peer));
    match serde_json::from_slice(&consensus.call_peer(via, request, 2 * QUERY_INTERVAL).await.ok()?) {
        Ok(RpcResponse::AddressFaults(offer)) => Some(offer),
        Ok(_) | Err(_) => None,
    }
}

/// `None` if the peer does not respond. One that is starting offers no address.
pub(crate) async fn direct_offer(consensus: &Consensus, peer: NodeId) -> Option<Offer> {
    let response = consensus
        .call_peer(peer, encode(&RpcRequest::AddressFaults), QUERY_INTERVAL)
        .await
        .ok()?;
    match serde_json::from_slice(&response) {
        Ok(RpcResponse::AddressFaults(offer)) => Some(offer),
        Ok(_) | Err(_) => Some(Offer::new()),
    }
}

/// Encodes a message. On failure the result is empty, which the peer cannot decode.
fn encode<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

#[cfg(test)]
mod released;
