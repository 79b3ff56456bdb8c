//! Text fragments for reviews.

use std::net::SocketAddr;

use guideway_plan::node::{BindAddress, Protocol, SocketKey};
use guideway_plan::plan::{EndpointPhase, Entry, HostPattern, KeyKind, ListenerName, Why};
use guideway_resources::settings::AffinityKind;
use guideway_status::condition;

pub(super) fn name_of(name: &ListenerName) -> String {
    let (kind, owner) = match name.gateway.strip_prefix("ListenerSet:") {
        Some(set) => ("ListenerSet", set),
        None => ("Gateway", name.gateway.as_str()),
    };
    format!("{:?} of {kind} {}/{owner}", name.listener, name.namespace)
}

pub(super) fn protocol_label(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
    }
}

pub(super) fn describe_socket(socket: SocketKey) -> String {
    let at = match socket.address {
        BindAddress::NodeDefault => String::new(),
        BindAddress::Exactly(address) => format!(" at {address}"),
    };
    format!("{} port {}{at}", protocol_label(socket.protocol), socket.port)
}

/// The route kind of a TCP or UDP listener.
pub(super) fn opaque_kind(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCPRoute",
        Protocol::Udp => "UDPRoute",
    }
}

pub(super) fn pattern(pattern: &HostPattern) -> String {
    match pattern {
        HostPattern::Exact(name) => name.clone(),
        HostPattern::Wildcard(suffix) => format!("*.{suffix}"),
        HostPattern::Any => "every name".to_owned(),
    }
}

/// Describes the hash key.
pub(super) fn key(affinity: &AffinityKind, kind: KeyKind, client: SocketAddr) -> String {
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    match affinity {
        AffinityKind::FiveTuple => {
            let what = match kind {
                KeyKind::Flow => "flow, which keeps it on another node too",
                KeyKind::Relayed | KeyKind::Client => "connection",
            };
            format!(
                "the route has no client affinity, so the client's address and port, {client}, select the endpoint of each {what}"
            )
        }
        AffinityKind::ClientIp {
            v4_prefix,
            v6_prefix,
            timeout,
        } => {
            let prefix = if client.is_ipv4() { v4_prefix } else { v6_prefix };
            format!(
                "affinity is ClientIP: the first {prefix} bits of {} are hashed; the client keeps its endpoint for {} s after \
                 its last session",
                client.ip(),
                timeout.as_secs()
            )
        }
    }
}

pub(super) fn entry(entry: &Entry) -> String {
    match entry {
        Entry::Endpoint { address, origin, .. } => format!("{address} of {origin}"),
        Entry::Reject { origin } => format!("the share of an invalid backendRef, which is refused ({origin})"),
    }
}

pub(super) fn endpoint_phase(standing: Option<EndpointPhase>) -> &'static str {
    match standing {
        Some(EndpointPhase::Ready) => "takes new sessions",
        Some(EndpointPhase::Draining) => "is being drained: it keeps its sessions and takes no new ones",
        Some(EndpointPhase::Closing) => "is drained, or its drain deadline has passed: it takes no sessions",
        Some(EndpointPhase::Down) => "is marked down by health checks: it takes no sessions",
        Some(EndpointPhase::Leaving) => "is being removed: it takes no sessions",
        Some(EndpointPhase::Standby) => {
            "is a standby endpoint: it takes sessions only while no primary endpoint answers"
        }
        None => "is not in the pool",
    }
}

pub(super) fn why(why: Why) -> &'static str {
    match why {
        Why::Table => "the active table selects it",
        Why::Leaving => "the active table's endpoint takes no new sessions, and this one replaces it",
        Why::Pin => "the session is pinned to it",
        Why::Affinity => "the client has an affinity entry",
        Why::Grace => "the failed node's table selects it, until the failover grace period ends",
        Why::Replica => "another node had the flow there",
        Why::ConnectionId => "the QUIC connection ID belongs to it",
        Why::Redispatch => "the chosen endpoint could not be reached",
        Why::Standby => "it is a standby endpoint, and no primary endpoint takes sessions",
        Why::RoundRobin | Why::LeastConnections | Why::Datagram => "it is the only endpoint that takes new sessions",
    }
}

pub(super) fn enumerate(items: &[String]) -> String {
    condition::enumerate(items, ", ")
}
