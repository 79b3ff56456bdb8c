//! Causes of failed connection attempts.

use crate::close_reason::CloseReason;

/// Why an endpoint did not accept a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectFailure {
    /// It said no.
    Refused,
    /// It did not answer in time.
    TimedOut,
    /// There is no way to it.
    Unreachable,
    /// No local port toward it is free, or the source address is not on this machine.
    NoLocalPort,
    /// This process has no descriptor or memory left.
    NoResource,
    /// It accepted, and then the TLS handshake with it failed: most often its certificate did not verify.
    HandshakeFailed,
    /// It has as many sessions as it may, and none has ended in time.
    Full,
    /// Something else; the errno says what.
    Other,
}

impl ConnectFailure {
    /// Every failure, in the order of the documents.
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

    /// The word in metrics.
    pub const fn word(self) -> &'static str {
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

    /// Whether it speaks against the endpoint, rather than against this node or a policy.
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

    /// What the session is closed with if nothing else can be tried.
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
