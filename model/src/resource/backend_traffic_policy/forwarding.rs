//! `spec.forwarding` of a BackendTrafficPolicy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How the packets of a session reach its endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendForwarding {
    /// The mode of new sessions; existing ones keep theirs. Default Proxy.
    pub mode: ForwardingMode,
}

/// How the packets of a session reach its endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum ForwardingMode {
    /// The node terminates the connection and opens its own to the endpoint. A TCP connection ends when its node fails.
    #[default]
    Proxy,
    /// The kernel translates both addresses, and sessions survive the node. Needs an IPAddressPool with purpose Source.
    #[serde(rename = "NAT")]
    Nat,
    /// Direct server return: the kernel passes packets on unchanged, and sessions survive the node. Endpoints see the client's
    /// address; they must be on the nodes' segment, have the listener's address on loopback, and use the listener's port.
    DirectReturn,
}
