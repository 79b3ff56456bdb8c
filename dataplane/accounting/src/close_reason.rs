//! Why a session ended.

use std::fmt;

/// Why a session ended. Metrics, the access log and the docs use the same names.
///
/// A graceful close is attributed to the side that sent the first FIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CloseReason {
    /// A graceful close, started by the client.
    ClientFin,
    /// A graceful close, started by the backend.
    BackendFin,
    /// The client reset its connection, or it was lost.
    ClientRst,
    /// The backend reset its connection, or it was lost.
    BackendRst,
    /// No byte either way for the idle timeout.
    IdleTimeout,
    /// No endpoint that was tried took the connection.
    ConnectFailed,
    /// The route has no endpoint with weight.
    NoEndpoint,
    /// The listener has no route.
    NoRoute,
    /// The share of an invalid backendRef was chosen.
    RejectedShare,
    /// This process had no descriptor or memory left to reach an endpoint.
    Overload,
    /// The ClientHello has no SNI, and there is no default route.
    NoSni,
    /// No listener and route of the port has the name in the ClientHello.
    NoSniMatch,
    /// The ClientHello, or the whole handshake where TLS is terminated, took longer than the handshake timeout.
    HelloTimeout,
    /// The first bytes are not a ClientHello, or it exceeds 64 KiB.
    BadHello,
    /// The ClientHello is one of TLS 1.1 or older.
    TlsTooOld,
    /// The TLS handshake failed, on either side.
    HandshakeFailed,
    /// The client presented no certificate, and the listener requires one.
    NoClientCertificate,
    /// The client's certificate is invalid, untrusted or revoked.
    BadClientCertificate,
    /// A PROXY header is required, and the source is not trusted.
    ProxyUntrusted,
    /// A required PROXY header is missing.
    ProxyMissing,
    /// A PROXY header is required, and a TLS handshake came.
    ProxyTlsInstead,
    /// The PROXY header is malformed or too long.
    BadProxyHeader,
    /// The PROXY header took too long.
    ProxyTimeout,
    /// The endpoint did not answer the first bytes in time.
    FirstByteTimeout,
    /// A peer acknowledged no queued bytes within the write stall timeout.
    WriteStall,
    /// The session reached its maximum duration.
    MaxDuration,
    /// The UDP flow had as many replies as its route expects.
    RepliesDone,
    /// The listener's ACL denies the client.
    AclDenied,
    /// New sessions of the listener or the client came faster than its policy allows.
    RateLimited,
    /// The connection limit of the listener, route or client was reached.
    ConnectionLimit,
    /// Every endpoint tried was at its connection limit.
    EndpointLimit,
    /// The flow limit of the listener or client was reached.
    FlowLimit,
    /// No local port toward the endpoint was left for the UDP flow.
    PortsExhausted,
    /// The UDP flow's endpoint was removed or became unreachable.
    EndpointGone,
    /// The listener or route of the UDP flow is gone.
    ListenerClosed,
    /// The node shut down and its deadline had passed.
    NodeShutdown,
    /// The endpoint or the node was being drained, and the deadline of the drain had passed.
    Drained,
    /// The cluster marked the endpoint as down, and its policy closes existing sessions.
    EndpointDown,
    /// An operator closed the session.
    Killed,
    /// A Ban covers the client.
    Banned,
    /// With a preserved client address, the client's port already has a session to the endpoint through another listener.
    ClientPortConflict,
    /// A Rebalance closed the connection, so that its client reconnects to another endpoint.
    Rebalanced,
    /// The listener redirects to HTTPS, and has sent its answer.
    Redirected,
    /// The first bytes on a port of plain HTTP are no valid request, or its head exceeds 64 KiB.
    BadRequest,
    /// A forwarded connection has ended, and no node that is left has seen how.
    EndNotSeen,
}

impl CloseReason {
    /// All reasons, in declaration order.
    pub const ALL: &[CloseReason] = &[
        CloseReason::ClientFin,
        CloseReason::BackendFin,
        CloseReason::ClientRst,
        CloseReason::BackendRst,
        CloseReason::IdleTimeout,
        CloseReason::ConnectFailed,
        CloseReason::NoEndpoint,
        CloseReason::NoRoute,
        CloseReason::RejectedShare,
        CloseReason::Overload,
        CloseReason::NoSni,
        CloseReason::NoSniMatch,
        CloseReason::HelloTimeout,
        CloseReason::BadHello,
        CloseReason::TlsTooOld,
        CloseReason::HandshakeFailed,
        CloseReason::NoClientCertificate,
        CloseReason::BadClientCertificate,
        CloseReason::ProxyUntrusted,
        CloseReason::ProxyMissing,
        CloseReason::ProxyTlsInstead,
        CloseReason::BadProxyHeader,
        CloseReason::ProxyTimeout,
        CloseReason::FirstByteTimeout,
        CloseReason::WriteStall,
        CloseReason::MaxDuration,
        CloseReason::RepliesDone,
        CloseReason::AclDenied,
        CloseReason::RateLimited,
        CloseReason::ConnectionLimit,
        CloseReason::EndpointLimit,
        CloseReason::FlowLimit,
        CloseReason::PortsExhausted,
        CloseReason::EndpointGone,
        CloseReason::ListenerClosed,
        CloseReason::NodeShutdown,
        CloseReason::Drained,
        CloseReason::EndpointDown,
        CloseReason::Killed,
        CloseReason::Banned,
        CloseReason::ClientPortConflict,
        CloseReason::Rebalanced,
        CloseReason::Redirected,
        CloseReason::BadRequest,
        CloseReason::EndNotSeen,
    ];

    /// The name in metrics and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            CloseReason::ClientFin => "client_fin",
            CloseReason::BackendFin => "backend_fin",
            CloseReason::ClientRst => "client_rst",
            CloseReason::BackendRst => "backend_rst",
            CloseReason::IdleTimeout => "idle_timeout",
            CloseReason::ConnectFailed => "connect_failed",
            CloseReason::NoEndpoint => "no_endpoint",
            CloseReason::NoRoute => "no_route",
            CloseReason::RejectedShare => "rejected_share",
            CloseReason::Overload => "overload",
            CloseReason::NoSni => "no_sni",
            CloseReason::NoSniMatch => "no_sni_match",
            CloseReason::HelloTimeout => "hello_timeout",
            CloseReason::BadHello => "bad_hello",
            CloseReason::TlsTooOld => "tls_too_old",
            CloseReason::HandshakeFailed => "handshake_failed",
            CloseReason::NoClientCertificate => "no_client_certificate",
            CloseReason::BadClientCertificate => "bad_client_certificate",
            CloseReason::ProxyUntrusted => "proxy_untrusted",
            CloseReason::ProxyMissing => "proxy_missing",
            CloseReason::ProxyTlsInstead => "proxy_tls_instead",
            CloseReason::BadProxyHeader => "bad_proxy_header",
            CloseReason::ProxyTimeout => "proxy_timeout",
            CloseReason::FirstByteTimeout => "first_byte_timeout",
            CloseReason::WriteStall => "write_stall",
            CloseReason::MaxDuration => "max_duration",
            CloseReason::RepliesDone => "replies_done",
            CloseReason::AclDenied => "acl_denied",
            CloseReason::RateLimited => "rate_limited",
            CloseReason::EndpointLimit => "endpoint_limit",
            CloseReason::ConnectionLimit => "connection_limit",
            CloseReason::FlowLimit => "flow_limit",
            CloseReason::PortsExhausted => "ports_exhausted",
            CloseReason::EndpointGone => "endpoint_gone",
            CloseReason::ListenerClosed => "listener_closed",
            CloseReason::NodeShutdown => "node_shutdown",
            CloseReason::Drained => "drained",
            CloseReason::EndpointDown => "endpoint_down",
            CloseReason::Killed => "killed",
            CloseReason::Banned => "banned",
            CloseReason::ClientPortConflict => "client_port_conflict",
            CloseReason::Rebalanced => "rebalanced",
            CloseReason::Redirected => "redirected",
            CloseReason::BadRequest => "bad_request",
            CloseReason::EndNotSeen => "end_not_seen",
        }
    }

    /// Position in [`CloseReason::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_indexes_and_labels_are_unique() {
        for (index, reason) in CloseReason::ALL.iter().enumerate() {
            assert_eq!(reason.index(), index);
        }
        let words: std::collections::BTreeSet<_> = CloseReason::ALL.iter().map(|reason| reason.as_str()).collect();
        assert_eq!(words.len(), CloseReason::ALL.len());
    }
}
