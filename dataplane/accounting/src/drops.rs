//! Why a datagram was not passed on.

use crate::close_reason::CloseReason;

/// Why a datagram was dropped. If its flow could not be opened, the name is that of the close reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// The listener has no route.
    NoRoute,
    /// The route has no endpoint with weight.
    NoEndpoint,
    /// The share of an invalid backendRef was chosen.
    RejectedShare,
    /// The listener's ACL denies the client.
    AclDenied,
    /// The client sends more, or opens more flows, than the listener's policy allows.
    RateLimited,
    /// The reply exceeds the amplification limit.
    Amplification,
    /// The flow limit of the listener or client is reached.
    FlowLimit,
    /// No local port toward an endpoint is left.
    PortsExhausted,
    /// No descriptor or memory is left for another flow.
    Overload,
    /// No endpoint that was tried can be reached from here.
    ConnectFailed,
    /// The node is shutting down and takes no new flow.
    NodeShutdown,
    /// The send buffer is full, or it is congested and the client does not answer ARP or NDP.
    NoRoom,
    /// It is longer than the receiver's family allows, or than the MTU of an IPv6 path that was not known yet.
    TooLong,
    /// The kernel refused to send it for another reason.
    Unsendable,
    /// The handover queue of the flow's worker was full.
    HandoverFull,
    /// The flow had changed workers by the time that the datagram was handed over.
    HandoverLost,
    /// An ICMP error came back for it, and it was not sent to another endpoint, or every endpoint that was tried
    /// refused it.
    Refused,
    /// A Ban covers the client.
    Banned,
    /// The QUIC ClientHello has no server name, and no route matches that.
    NoSni,
    /// No route matches the server name in the QUIC ClientHello.
    NoSniMatch,
    /// The QUIC Initial packets hold no valid ClientHello.
    BadHello,
    /// The QUIC ClientHello was not completed in time.
    HelloTimeout,
    /// The buffer for incomplete QUIC ClientHellos is full, for this connection or for all.
    HelloBufferFull,
    /// It would start a QUIC connection, but has fewer than 1200 bytes.
    InitialTooSmall,
    /// Its QUIC header is invalid, or its Initial packet cannot be decrypted.
    MalformedPacket,
    /// Its QUIC version is neither 1 nor 2. The client got a Version Negotiation packet.
    UnsupportedVersion,
    /// Neither its QUIC connection ID nor its source belongs to a flow.
    UnknownConnectionId,
}

impl DropReason {
    /// All reasons, in declaration order.
    pub const ALL: &[DropReason] = &[
        DropReason::NoRoute,
        DropReason::NoEndpoint,
        DropReason::RejectedShare,
        DropReason::AclDenied,
        DropReason::RateLimited,
        DropReason::Amplification,
        DropReason::FlowLimit,
        DropReason::PortsExhausted,
        DropReason::Overload,
        DropReason::ConnectFailed,
        DropReason::NodeShutdown,
        DropReason::NoRoom,
        DropReason::TooLong,
        DropReason::Unsendable,
        DropReason::HandoverFull,
        DropReason::HandoverLost,
        DropReason::Refused,
        DropReason::Banned,
        DropReason::NoSni,
        DropReason::NoSniMatch,
        DropReason::BadHello,
        DropReason::HelloTimeout,
        DropReason::HelloBufferFull,
        DropReason::InitialTooSmall,
        DropReason::MalformedPacket,
        DropReason::UnsupportedVersion,
        DropReason::UnknownConnectionId,
    ];

    /// The metric label value.
    pub const fn as_str(self) -> &'static str {
        match self {
            DropReason::NoRoute => CloseReason::NoRoute.as_str(),
            DropReason::NoEndpoint => CloseReason::NoEndpoint.as_str(),
            DropReason::RejectedShare => CloseReason::RejectedShare.as_str(),
            DropReason::AclDenied => CloseReason::AclDenied.as_str(),
            DropReason::RateLimited => CloseReason::RateLimited.as_str(),
            DropReason::Amplification => "amplification",
            DropReason::FlowLimit => CloseReason::FlowLimit.as_str(),
            DropReason::PortsExhausted => CloseReason::PortsExhausted.as_str(),
            DropReason::Overload => CloseReason::Overload.as_str(),
            DropReason::ConnectFailed => CloseReason::ConnectFailed.as_str(),
            DropReason::NodeShutdown => CloseReason::NodeShutdown.as_str(),
            DropReason::NoRoom => "no_room",
            DropReason::TooLong => "too_long",
            DropReason::Unsendable => "unsendable",
            DropReason::HandoverFull => "handover_full",
            DropReason::HandoverLost => "handover_lost",
            DropReason::Refused => "refused",
            DropReason::Banned => CloseReason::Banned.as_str(),
            DropReason::NoSni => CloseReason::NoSni.as_str(),
            DropReason::NoSniMatch => CloseReason::NoSniMatch.as_str(),
            DropReason::BadHello => CloseReason::BadHello.as_str(),
            DropReason::HelloTimeout => CloseReason::HelloTimeout.as_str(),
            DropReason::HelloBufferFull => "hello_buffer_full",
            DropReason::InitialTooSmall => "initial_too_small",
            DropReason::MalformedPacket => "malformed_packet",
            DropReason::UnsupportedVersion => "unsupported_version",
            DropReason::UnknownConnectionId => "unknown_connection_id",
        }
    }

    /// Position in [`DropReason::ALL`].
    pub const fn index(self) -> usize {
        self as usize
    }

    /// The reason for the datagram of a flow that was refused, or could not be opened, for `reason`.
    pub const fn refused(reason: CloseReason) -> DropReason {
        match reason {
            CloseReason::NoRoute => DropReason::NoRoute,
            CloseReason::NoEndpoint => DropReason::NoEndpoint,
            CloseReason::RejectedShare => DropReason::RejectedShare,
            CloseReason::AclDenied => DropReason::AclDenied,
            CloseReason::Banned => DropReason::Banned,
            CloseReason::RateLimited => DropReason::RateLimited,
            CloseReason::FlowLimit => DropReason::FlowLimit,
            CloseReason::PortsExhausted => DropReason::PortsExhausted,
            CloseReason::Overload => DropReason::Overload,
            CloseReason::NodeShutdown => DropReason::NodeShutdown,
            // No other reason refuses a flow.
            _ => DropReason::ConnectFailed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_indexes_and_labels_are_unique() {
        for (index, reason) in DropReason::ALL.iter().enumerate() {
            assert_eq!(reason.index(), index);
        }
        let words: std::collections::BTreeSet<_> = DropReason::ALL.iter().map(|reason| reason.as_str()).collect();
        assert_eq!(words.len(), DropReason::ALL.len());
    }

    #[test]
    fn drop_and_close_reasons_share_labels() {
        for reason in [
            CloseReason::NoRoute,
            CloseReason::NoEndpoint,
            CloseReason::RejectedShare,
            CloseReason::AclDenied,
            CloseReason::Banned,
            CloseReason::RateLimited,
            CloseReason::FlowLimit,
            CloseReason::PortsExhausted,
            CloseReason::Overload,
            CloseReason::ConnectFailed,
            CloseReason::NodeShutdown,
        ] {
            assert_eq!(DropReason::refused(reason).as_str(), reason.as_str());
        }
    }
}
