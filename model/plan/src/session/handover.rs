//! The handover of a proxied TCP connection to kernel forwarding.

use serde::{Deserialize, Serialize};

/// The progress of a session that starts in the proxy and continues with NAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    /// The proxy still relays it.
    Pending,
    /// The kernel forwards it.
    Done,
    /// It stays in the proxy.
    Failed(HandoverFailure),
}

/// Why a connection was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HandoverFailure {
    /// The node had no NAT source address or port when the connection began.
    NoSourceAddress,
    /// Client and endpoint differ in TCP timestamps or SACK.
    OptionsDiffer,
    /// The endpoint's MSS is below the client's.
    MssDiffers,
    /// The receiver has not read what the node had buffered. The node keeps trying.
    NotDrained,
    /// The flow table had no free slot.
    FlowTableFull,
    /// The packets of client or endpoint do not pass an Ethernet interface of the node.
    PathNotSupported,
    /// In mode Auto: the client or the endpoint is far away, and the connection is young or busy. The node keeps trying.
    TooFar,
    /// A system call failed. A reason that only a newer peer knows also decodes as this.
    #[serde(other)]
    SystemError,
}

impl HandoverFailure {
    /// Every reason.
    pub const ALL: &'static [HandoverFailure] = &[
        HandoverFailure::NoSourceAddress,
        HandoverFailure::OptionsDiffer,
        HandoverFailure::MssDiffers,
        HandoverFailure::NotDrained,
        HandoverFailure::FlowTableFull,
        HandoverFailure::PathNotSupported,
        HandoverFailure::SystemError,
        HandoverFailure::TooFar,
    ];

    /// The reason as a metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            HandoverFailure::NoSourceAddress => "no_source_address",
            HandoverFailure::OptionsDiffer => "options_differ",
            HandoverFailure::MssDiffers => "mss_differs",
            HandoverFailure::NotDrained => "not_drained",
            HandoverFailure::FlowTableFull => "flow_table_full",
            HandoverFailure::PathNotSupported => "path_not_supported",
            HandoverFailure::TooFar => "too_far",
            HandoverFailure::SystemError => "system_error",
        }
    }

    /// The reason as a clause for users.
    pub fn explanation(self) -> &'static str {
        match self {
            HandoverFailure::NoSourceAddress => "the node had no NAT source address or port toward the endpoint",
            HandoverFailure::OptionsDiffer => "client and endpoint differ in TCP timestamps or SACK",
            HandoverFailure::MssDiffers => "the endpoint's MSS is below the client's",
            HandoverFailure::NotDrained => {
                "the receiver has not read what the node had buffered, and the node keeps trying"
            }
            HandoverFailure::FlowTableFull => "the node's flow table was full (forwarding.max_flows)",
            HandoverFailure::PathNotSupported => "client or endpoint is not reached through an Ethernet interface",
            HandoverFailure::TooFar => {
                "client or endpoint is far away, so mode Auto waits until the connection is old and has moved little"
            }
            HandoverFailure::SystemError => "a system call failed on the node",
        }
    }
}
