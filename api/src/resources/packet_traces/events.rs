//! Turns the nodes' trace events into their API form, with a message for each.

use guideway_plan::node::Protocol;
use guideway_plan::plan::Why;
use guideway_plan::trace::{Packet, PacketKind, Peer, Step, TraceEvent};
use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::resource::ForwardingMode;

use crate::resources::types::packet_trace::{Action, EventEntry, PacketEntry};
use crate::resources::types::{ChoiceReason, ListenerRef};

const TCP_FLAGS: [(u8, &str); 4] = [(2, "SYN"), (1, "FIN"), (4, "RST"), (16, "ACK")];

/// The reasons whose name does not say enough.
const EXPLANATIONS: [(&str, &str); 18] = [
    ("banned", "a Ban covers the client"),
    ("acl_denied", "the listener's ACL denies the client"),
    (
        "rate_limited",
        "the rate limit of the listener or the client is exceeded",
    ),
    (
        "connection_limit",
        "the listener, route or client is at its connection limit",
    ),
    ("flow_limit", "the listener or client is at its flow limit"),
    ("endpoint_limit", "the endpoints are at their connection limits"),
    ("no_endpoint", "no endpoint takes new sessions"),
    ("rejected_share", "the share of an invalid backendRef was selected"),
    ("no_mapping", "it has no flow, and cannot start one"),
    ("table_full", "the listener's share of the flow table is full"),
    ("half_open_full", "the listener's budget of half-open flows is used up"),
    ("too_big", "it exceeds the MTU of the outgoing interface"),
    ("path_mtu_learned", "the node applies this client's path MTU itself"),
    ("fragment_held", "it waits for the first fragment of its datagram"),
    (
        "conflict",
        "it lost a race for a port or a limit; a retransmission may succeed",
    ),
    ("session_closed", "Guideway has closed its session"),
    ("handshake_pending", "the endpoint has not answered the SYN yet"),
    ("stale_connection", "the endpoint no longer has this connection"),
];

pub(super) fn entry(node: &str, event: &TraceEvent) -> EventEntry {
    let (action, message) = describe(event);
    let second = Timestamp::from(UnixMillis(event.unix_us / 1000)).to_string();
    EventEntry {
        time: format!("{}.{:06}Z", second.trim_end_matches('Z'), event.unix_us % 1_000_000),
        node: node.to_owned(),
        protocol: event.protocol.into(),
        client: event.client.to_string(),
        forwarding: event.mode.map(|mode| match mode {
            ForwardingMode::Nat => "NAT".into(),
            ForwardingMode::DirectReturn => "DirectReturn".into(),
            ForwardingMode::Proxy | ForwardingMode::Auto => "Proxy".into(),
        }),
        listener: event.listener.as_deref().map(ListenerRef::from),
        route: event.route.as_deref().map(str::to_owned),
        packet: event.packet.map(packet),
        action,
        reason: match &event.step {
            Step::ConnectFailed(reason) | Step::Dropped(reason) | Step::Refused(reason) | Step::Closed(reason) => {
                Some(reason.clone())
            }
            Step::TlsHandshake { outcome, .. } => Some(outcome.clone()),
            _ => None,
        },
        endpoint: event.endpoint.map(|endpoint| endpoint.to_string()),
        choice: match event.step {
            Step::Selected { why, .. } => Some(ChoiceReason::from(why)),
            _ => None,
        },
        attempt: match event.step {
            Step::Selected { attempt, .. } => Some(attempt),
            _ => None,
        },
        message,
    }
}

fn packet(packet: Packet) -> PacketEntry {
    PacketEntry {
        from: side(packet.from).into(),
        kind: match packet.kind {
            PacketKind::Segment(flags) => {
                let set = TCP_FLAGS.iter().filter(|(bit, _)| flags & bit != 0);
                set.map(|(_, name)| *name).collect::<Vec<&str>>().join(",")
            }
            PacketKind::Stream => "data".to_owned(),
            PacketKind::Datagrams(0 | 1) => "datagram".to_owned(),
            PacketKind::Datagrams(count) => format!("{count} datagrams"),
            PacketKind::Fragment => "fragment".to_owned(),
            PacketKind::IcmpError => "ICMP error".to_owned(),
            PacketKind::Malformed => "malformed".to_owned(),
        },
        bytes: packet.bytes,
    }
}

fn describe(event: &TraceEvent) -> (Action, String) {
    let endpoint = (event.endpoint).map_or_else(|| "its destination".to_owned(), |endpoint| endpoint.to_string());
    let route = event.route.as_deref().unwrap_or("none");
    let is_reply = event.packet.is_some_and(|packet| packet.from == Peer::Endpoint);
    match &event.step {
        Step::Passed => (Action::Passed, "passed to the host's network stack".to_owned()),
        Step::Accepted => (Action::Accepted, "connection accepted".to_owned()),
        Step::ProxyHeader { peer } => (Action::ProxyHeader, format!("PROXY header from {peer}")),
        Step::Routed { sni: Some(sni) } => (Action::Routed, format!("server name {sni:?} selects route {route}")),
        Step::Routed { sni: None } => (Action::Routed, format!("no server name; default route {route}")),
        Step::TlsHandshake { with, outcome } => (
            Action::TlsHandshake,
            format!("TLS handshake with the {}: {outcome}", side(*with)),
        ),
        Step::Selected { why, attempt, source } => {
            let start = match attempt {
                0 | 1 => format!("admitted to route {route}"),
                _ => format!("attempt {attempt}"),
            };
            let source = source.map(|source| format!(", source {source}")).unwrap_or_default();
            let message = format!("{start}; selected endpoint {endpoint} ({}){source}", choice(*why));
            (Action::Selected, message)
        }
        Step::ConnectFailed(reason) => (Action::ConnectFailed, format!("endpoint {endpoint} failed: {reason}")),
        Step::Established => match event.protocol {
            Protocol::Tcp => (Action::Established, format!("handshake complete with {endpoint}")),
            Protocol::Udp => (Action::Established, format!("first reply from {endpoint}")),
        },
        Step::Forwarded if is_reply => (Action::Forwarded, "forwarded to the client".to_owned()),
        Step::Forwarded => (Action::Forwarded, format!("forwarded to {endpoint}")),
        Step::HalfClosed(from) => (Action::HalfClosed, format!("the {} ended its stream", side(*from))),
        Step::Dropped(reason) => (Action::Dropped, format!("dropped: {}", explained(reason))),
        Step::Refused(reason) => (Action::Refused, format!("refused: {}", explained(reason))),
        Step::Closed(reason) => (Action::Closed, format!("closed: {}", explained(reason))),
        Step::CookieSent => (
            Action::CookieSent,
            "answered with a SYN cookie; the listener is flooded".to_owned(),
        ),
        Step::CookieAccepted => (Action::CookieAccepted, "valid SYN cookie".to_owned()),
        Step::Stateless => (
            Action::Stateless,
            format!("forwarded to {endpoint} without a flow; the listener is flooded"),
        ),
        Step::SecondChance => (
            Action::SecondChance,
            "no flow or socket here; passed to the next node (second chance)".to_owned(),
        ),
        Step::HandedOver => (Action::HandedOver, "handed over to the kernel".to_owned()),
        Step::Resumed => (Action::Resumed, "this node has taken the session over".to_owned()),
        Step::Released => (Action::Released, "another node has taken the session over".to_owned()),
    }
}

fn explained(reason: &str) -> String {
    match EXPLANATIONS.iter().find(|(name, _)| *name == reason) {
        Some((_, explanation)) => format!("{reason} ({explanation})"),
        None => reason.to_owned(),
    }
}

fn choice(why: Why) -> &'static str {
    match why {
        Why::Table => "Maglev table",
        Why::Leaving => "the table's endpoint takes no new sessions",
        Why::Pin => "pin",
        Why::Affinity => "session affinity",
        Why::Grace => "the failed node's table, during the failover grace period",
        Why::Redispatch => "redispatch: the first choice is unreachable or full",
        Why::Standby => "standby: no primary endpoint is available",
        Why::RoundRobin => "round robin",
        Why::LeastConnections => "least connections",
        Why::Datagram => "per-datagram balancing",
        Why::Replica => "another node had the flow there",
        Why::ConnectionId => "QUIC connection ID",
    }
}

fn side(peer: Peer) -> &'static str {
    match peer {
        Peer::Client => "client",
        Peer::Endpoint => "endpoint",
    }
}
