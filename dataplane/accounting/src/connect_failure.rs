//! Causes of failed connection attempts.

use crate::close_reason::CloseReason;

/// Why an endpoint did not accept a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectFailure {
    /// The connection was refused.
    Refused,
    /// The connect timed out.
    TimedOut,
    /// The endpoint is unreachable.
    Unreachable,
    /// No local port toward it is free, or the source address is not on this machine.
    NoLocalPort,
    /// This process has no descriptor or memory left.
    NoResource,
    /// It accepted, and then the TLS handshake with it failed: most often its certificate did not verify.
    HandshakeFailed,
    /// The endpoint is at its connection limit, and no slot became free in time.
    Full,
    /// Something else; the errno says what.
    Other,
}

impl ConnectFailure {
    /// All failures, in declaration order.
    pub const ALL: [ConnectFailure; 8] = [
        ConnectFailure::Refused,
        ConnectFailure::TimedOut,
        ConnectFailure::Unreachable,
        ConnectFailure::NoLocalPort,
        ConnectFailure::NoResource,
        ConnectFailure::HandshakeFailed,
        ConnectFailure::Full,
        ConnectFailure::Other,
    ];

    /// The metric label value.
    pub const fn as_str(self) -> &'static str {
        match self {
            ConnectFailure::Refused => "refused",
            ConnectFailure::TimedOut => "timeout",
            ConnectFailure::Unreachable => "unreachable",
            ConnectFailure::NoLocalPort => "no_local_port",
            ConnectFailure::NoResource => "no_resource",
            ConnectFailure::HandshakeFailed => "handshake_failed",
            ConnectFailure::Full => "full",
            ConnectFailure::Other => "other",
        }
    }

    /// Whether the endpoint is at fault, rather than this node or a policy.
    pub const fn is_of_endpoint(self) -> bool {
        match self {
            ConnectFailure::Refused | ConnectFailure::TimedOut | ConnectFailure::Unreachable => true,
            ConnectFailure::NoLocalPort
            | ConnectFailure::NoResource
            | ConnectFailure::HandshakeFailed
            | ConnectFailure::Full
            | ConnectFailure::Other => false,
        }
    }

    /// The close reason if no attempt is left.
    pub const fn reason(self) -> CloseReason {
        match self {
            ConnectFailure::NoResource => CloseReason::Overload,
            ConnectFailure::HandshakeFailed => CloseReason::HandshakeFailed,
            ConnectFailure::Full => CloseReason::EndpointLimit,
            ConnectFailure::Refused
            | ConnectFailure::TimedOut
            | ConnectFailure::Unreachable
            | ConnectFailure::NoLocalPort
            | ConnectFailure::Other => CloseReason::ConnectFailed,
        }
    }
}
