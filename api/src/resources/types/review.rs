//! Wire types of `RouteReview`.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ChoiceReason, ListenerRef, RawObject};

/// The client connection to evaluate.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RouteReviewSpec {
    /// Name of a Gateway in the review's namespace, or `ListenerSet:` followed by the name of a ListenerSet.
    #[schemars(with = "String")]
    pub(crate) gateway: Option<Value>,
    /// Name of the listener. Set either this, or port and protocol.
    #[schemars(with = "String")]
    pub(crate) listener: Option<Value>,
    /// Port of the listener.
    #[schemars(with = "u16")]
    pub(crate) port: Option<Value>,
    /// Protocol of the listener.
    #[schemars(with = "ListenerProtocol")]
    pub(crate) protocol: Option<Value>,
    /// address:port of the client.
    #[schemars(with = "String")]
    pub(crate) client: Option<Value>,
    /// SNI server name in the ClientHello, for TLS and QUIC listeners.
    #[schemars(with = "String")]
    pub(crate) sni: Option<Value>,
    /// Endpoints to treat as removed, as address:port.
    #[schemars(with = "Vec<String>")]
    pub(crate) without: Option<Value>,
    /// A manifest of any stored kind, evaluated as if it had been applied.
    #[schemars(with = "RawObject")]
    pub(crate) with_object: Option<Value>,
}

/// Protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum ListenerProtocol {
    Tcp,
    Tls,
    Udp,
    #[serde(alias = "guideway.dev/QUIC")]
    Quic,
}

/// The result of the review.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RouteReviewStatus {
    /// Generation of the active table.
    pub(crate) generation: u64,
    /// Human-readable steps of the routing decision.
    pub(crate) steps: Vec<String>,
    /// The listener that would accept the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listener: Option<ListenerRef>,
    /// namespace/name of the matching route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<String>,
    /// address:port of the selected endpoint; absent if the client would be rejected, or if `reason` is an
    /// algorithm whose selection depends on the node and the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<SocketAddr>,
    /// How the endpoint was selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<ChoiceReason>,
    /// Row of the active table; absent if no table lookup took place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) row: Option<u64>,
    /// resourceVersion of the state that was evaluated.
    pub(crate) resource_version: String,
}
