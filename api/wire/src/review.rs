//! Wire types of `RouteReview`.

use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{ChoiceReason, ListenerRef, RawObject};

/// The client connection to evaluate.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteReviewSpec {
    /// Name of a Gateway in the review's namespace, or `ListenerSet:` followed by the name of a ListenerSet.
    #[schemars(with = "String")]
    pub gateway: Option<Value>,
    /// Name of the listener. Set either this, or port and protocol.
    #[schemars(with = "String")]
    pub listener: Option<Value>,
    /// Port of the listener.
    #[schemars(with = "u16")]
    pub port: Option<Value>,
    /// Protocol of the listener.
    #[schemars(with = "ListenerProtocol")]
    pub protocol: Option<Value>,
    /// address:port of the client.
    #[schemars(with = "String")]
    pub client: Option<Value>,
    /// SNI server name in the ClientHello, for TLS and QUIC listeners.
    #[schemars(with = "String")]
    pub sni: Option<Value>,
    /// Endpoints to treat as removed, as address:port.
    #[schemars(with = "Vec<String>")]
    pub without: Option<Value>,
    /// A manifest of any stored kind, evaluated as if it had been applied.
    #[schemars(with = "RawObject")]
    pub with_object: Option<Value>,
}

/// Protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum ListenerProtocol {
    Tcp,
    Tls,
    Udp,
    #[serde(alias = "guideway.dev/QUIC")]
    Quic,
}

/// The result of the review.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteReviewStatus {
    /// Generation of the active table.
    pub generation: u64,
    /// Human-readable steps of the routing decision.
    pub steps: Vec<String>,
    /// The listener that would accept the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<ListenerRef>,
    /// namespace/name of the matching route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// address:port of the selected endpoint; absent if the client would be rejected, or if `reason` is an
    /// algorithm whose selection depends on the node and the moment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<SocketAddr>,
    /// How the endpoint was selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<ChoiceReason>,
    /// Row of the active table; absent if no table lookup took place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row: Option<u64>,
    /// resourceVersion of the state that was evaluated.
    pub resource_version: String,
}
