//! A session as JSON.

use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::Why;
use guideway_plan::session::{RateMeter, SessionDetail, SessionId, SessionRow};
use guideway_resources::meta::Timestamp;
use guideway_resources::resource::ForwardingMode;
use guideway_state::State;
use serde_json::Value;

use super::{choice, survival};
use crate::http::clock::now;
use crate::http::names::node_name;
use crate::request::target::Target;
use crate::resources::types::session::{
    ClientCertificate, EndpointChoice, SessionBody, SessionPhase, SessionRates, SessionSpec, SessionStatus,
    TcpConnections, TcpInfo,
};
use crate::resources::types::{self, ListenerRef, Metadata};

/// About the time that the nodes' rates cover.
pub(super) const RATE_SPAN_MS: u64 = RateMeter::SPAN.as_secs() * 1000;

/// A session as lists show it.
pub(super) fn row(state: &State, target: &Target, id: SessionId, row: &SessionRow) -> Value {
    object(state, target, id, row, status(row))
}

/// A closed session, for a watch's `DELETED` event.
pub(super) fn closed(state: &State, target: &Target, id: SessionId, row: &SessionRow, reason: String) -> Value {
    let status = SessionStatus {
        state: SessionPhase::Closed,
        close_reason: Some(reason),
        rates: None,
        ..status(row)
    };
    object(state, target, id, row, status)
}

/// A session with the details that only a get includes.
pub(super) fn detail(
    (state, plan): (&State, Option<&Plan>),
    target: &Target,
    id: SessionId,
    detail: &SessionDetail,
) -> Value {
    let mut status = status(&detail.row);
    if let Some((choice, reason)) = status.choice.as_mut().zip(detail.row.why) {
        choice::add_details(choice, state, plan, detail, reason);
    }
    let packets = has_packets(&detail.row);
    let measured = detail.rates.map(|rates| SessionRates {
        bytes_from_client: rates.bytes[0],
        bytes_from_endpoint: rates.bytes[1],
        measured_milliseconds: u64::try_from(rates.over.as_millis()).unwrap_or(u64::MAX),
        packets_from_client: packets.then_some(rates.packets[0]),
        packets_from_endpoint: packets.then_some(rates.packets[1]),
    });
    status.rates = measured.or(status.rates);
    status.performance = types::performance::SessionPerformance::of(detail.performance);
    status.dialled_address = detail.local;
    status.source_address = detail.source;
    status.client_certificate = detail.certificate.as_ref().map(|certificate| ClientCertificate {
        subject: certificate.subject.clone(),
        alternative_names: certificate.alternative_names.clone(),
    });
    let [client, endpoint] = detail.tcp.map(|facts| facts.map(TcpInfo::from));
    if client.is_some() || endpoint.is_some() {
        status.tcp = Some(TcpConnections { client, endpoint });
    }
    object(state, target, id, &detail.row, status)
}

/// A session's `metadata.uid`. Like its name, it is never reused.
pub(super) fn uid(id: SessionId) -> String {
    format!("session-{id}")
}

/// Parses a session name, accepting only the canonical form.
pub(super) fn parse_name(name: &str) -> Option<SessionId> {
    let id: SessionId = name.parse().ok()?;
    (id.to_string() == name).then_some(id)
}

fn object(state: &State, target: &Target, id: SessionId, row: &SessionRow, mut status: SessionStatus) -> Value {
    status.survival = (status.state != SessionPhase::Closed).then(|| survival::of(state, id, row));
    let age = i64::try_from(row.age.as_secs()).unwrap_or(i64::MAX);
    let accepted = Timestamp {
        unix_seconds: now().unix_seconds.saturating_sub(age),
    };
    let metadata = Metadata {
        creation_timestamp: Some(accepted.to_string()),
        ..Metadata::namespaced(row.namespace(), id.to_string(), uid(id))
    };
    let spec = SessionSpec {
        node: node_name(state, id.node),
        protocol: id.local.protocol.into(),
        listener: ListenerRef::from(&*row.listener),
        port: Some(row.port).filter(|port| *port != 0),
        client: row.client,
        route: Some(row.route.to_string()).filter(|route| !route.is_empty()),
        peer: row.peer,
        endpoint: row.endpoint,
        server: row
            .endpoint
            .and_then(|endpoint| state.server_name(&row.route, endpoint))
            .map(str::to_owned),
        sni: row.sni.as_deref().map(str::to_owned),
        alpn: row.alpn.as_deref().map(str::to_owned),
        forwarding: Some(row.forwarding()).filter(|mode| *mode != ForwardingMode::Proxy),
    };
    types::object(target, metadata, SessionBody { spec, status })
}

fn status(row: &SessionRow) -> SessionStatus {
    let (packets, sees_replies) = (has_packets(row), row.forwarding() != ForwardingMode::DirectReturn);
    SessionStatus {
        id: row.uid.to_string(),
        state: row.state.into(),
        bytes_from_client: row.bytes[0],
        bytes_from_endpoint: sees_replies.then_some(row.bytes[1]),
        bytes_per_second: row.mean_rate(),
        age_seconds: row.age.as_secs(),
        idle_seconds: row.idle.as_secs(),
        packets_from_client: packets.then_some(row.packets[0]),
        packets_from_endpoint: (packets && sees_replies).then_some(row.packets[1]),
        choice: row.why.map(|reason| EndpointChoice {
            reason: reason.into(),
            message: describe_choice(reason).into(),
            generation: None,
            row: None,
            drain: None,
            pin: None,
            affinity_entry: None,
        }),
        survival: None,
        close_reason: None,
        rates: Some(SessionRates {
            bytes_from_client: row.rates[0],
            bytes_from_endpoint: row.rates[1],
            measured_milliseconds: RATE_SPAN_MS,
            packets_from_client: None,
            packets_from_endpoint: None,
        }),
        dialled_address: None,
        source_address: row.source,
        client_certificate: None,
        tcp: None,
        performance: None,
    }
}

/// TCP segment counts are fetched only for a get.
fn has_packets(row: &SessionRow) -> bool {
    row.id.protocol == Protocol::Udp || row.packets != [0; 2]
}

/// A human-readable selection reason.
pub(crate) fn describe_choice(reason: Why) -> &'static str {
    match reason {
        Why::Table => "the pool's Maglev table maps this client to the endpoint",
        Why::Leaving => "the endpoint in the table accepts no new sessions, so the next one was selected",
        Why::Pin => "a pin keeps this client on the endpoint, overriding the Maglev table",
        Why::Affinity => "client-IP affinity keeps this client on its previous endpoint",
        Why::Grace => "a node failed recently, and its table applies during the failover grace period",
        Why::Standby => "this is a standby endpoint, and no primary endpoint answered or was up",
        Why::RoundRobin => "round robin: it was this endpoint's turn on the session's node",
        Why::LeastConnections => "least connections: the session's node had the fewest sessions per weight here",
        Why::Datagram => "per-datagram balancing: this flow carries the endpoint's share of the sender's datagrams",
        Why::Replica => "another node had this flow, and replicated its endpoint",
        Why::ConnectionId => "the QUIC connection ID belongs to this endpoint",
        Why::Redispatch => {
            "the selected endpoint was unreachable, so the session was redispatched to the next one in the table"
        }
    }
}
