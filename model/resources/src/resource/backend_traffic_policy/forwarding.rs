//! `spec.forwarding` of a BackendTrafficPolicy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::settings::ForwardingMode;

/// How the packets of a session reach its endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendForwarding {
    /// The mode of new sessions; existing ones keep theirs. Default Proxy.
    pub mode: ForwardingMode,
    /// Whether endpoints see the client's address as the source, as they always do with DirectReturn. They must route their replies
    /// through the nodes; `guideway endpoint-config` prints the rule.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub preserve_client_address: bool,
    /// Whether the manifest has `forwarding`. It makes `mode: Proxy` override the default of an IPAddressPool.
    #[serde(skip, default = "is_present")]
    pub is_explicit: bool,
}

fn is_present() -> bool {
    true
}
