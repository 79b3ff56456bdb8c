//! Parses and validates a RouteReview's spec, reporting every error with its path.

use std::net::SocketAddr;

use guideway_plan::node::Protocol;
use guideway_resources::validation::{Cause, CauseReason};
use serde_json::Value;

use crate::resources::types::from_json;
use crate::resources::types::review::{ListenerProtocol, RouteReviewSpec};

/// Maximum endpoints in `without`.
const MAX_EXCLUDED: usize = 64;
/// Maximum length of a name.
const MAX_NAME_BYTES: usize = 253;

/// A validated spec.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Spec {
    /// Gateway, or `ListenerSet:` and the name of a ListenerSet, in the namespace of the review.
    pub(super) gateway: String,
    pub(super) selector: ListenerSelector,
    pub(super) client: SocketAddr,
    /// The server name in the ClientHello.
    pub(super) sni: Option<String>,
    /// Endpoints to treat as removed.
    pub(super) without: Vec<SocketAddr>,
    /// A manifest to treat as applied.
    pub(super) with_object: Option<Value>,
}

/// Selects a listener by name or by port.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ListenerSelector {
    Named(String),
    /// The transport protocol and port.
    At(Protocol, u16),
}

/// Collects validation errors.
struct Reader {
    causes: Vec<Cause>,
}

impl Spec {
    /// Reads `spec`.
    pub(super) fn read(review: &Value) -> Result<Spec, Vec<Cause>> {
        let sent: RouteReviewSpec = from_json(&review["spec"]);
        let mut reader = Reader { causes: Vec::new() };
        let gateway = reader.text("gateway", sent.gateway).unwrap_or_default();
        if gateway.is_empty() {
            reader.add_error(
                "gateway",
                CauseReason::FieldValueRequired,
                "must name the Gateway that the client connects to",
            );
        }
        let selector = reader.selector(sent.listener, sent.port, sent.protocol);
        let client = reader.client(sent.client);
        let sni = reader.text("sni", sent.sni).filter(|name| !name.is_empty());
        let without = reader.without(sent.without);
        let with_object = reader.with_object(sent.with_object);
        match (selector, client) {
            (Some(selector), Some(client)) if reader.causes.is_empty() => Ok(Spec {
                gateway,
                selector,
                client,
                sni,
                without,
                with_object,
            }),
            _ => Err(reader.causes),
        }
    }
}

impl Reader {
    fn add_error(&mut self, field: &str, reason: CauseReason, message: &str) {
        self.causes.push(Cause {
            field: format!("spec.{field}"),
            reason,
            message: message.to_owned(),
        });
    }

    fn invalid(&mut self, field: &str, found: &Value, rule: &str) {
        let shown: String = found.to_string().chars().take(100).collect();
        let message = format!("Invalid value: {shown}: {rule}");
        self.add_error(field, CauseReason::FieldValueInvalid, &message);
    }

    fn text(&mut self, name: &str, found: Option<Value>) -> Option<String> {
        let found = found?;
        match found.as_str() {
            Some(text) if text.len() <= MAX_NAME_BYTES => Some(text.to_owned()),
            _ => {
                self.invalid(name, &found, "must be a string of at most 253 bytes");
                None
            }
        }
    }

    fn selector(
        &mut self,
        listener: Option<Value>,
        port: Option<Value>,
        protocol: Option<Value>,
    ) -> Option<ListenerSelector> {
        let errors = self.causes.len();
        let listener = self.text("listener", listener).filter(|name| !name.is_empty());
        let port = self.port(port);
        let protocol = self.protocol(protocol);
        if self.causes.len() > errors {
            return None;
        }
        match (listener, port, protocol) {
            (Some(name), None, None) => Some(ListenerSelector::Named(name)),
            (None, Some(port), Some(protocol)) => Some(ListenerSelector::At(protocol, port)),
            (Some(_), ..) => {
                let rule = "must not be set together with port or protocol";
                self.add_error("listener", CauseReason::FieldValueForbidden, rule);
                None
            }
            (None, ..) => {
                let rule = "name the listener, or set port and protocol";
                self.add_error("listener", CauseReason::FieldValueRequired, rule);
                None
            }
        }
    }

    fn port(&mut self, found: Option<Value>) -> Option<u16> {
        let found = found?;
        let port = found.as_u64().and_then(|port| u16::try_from(port).ok());
        let port = port.filter(|port| *port > 0);
        if port.is_none() {
            self.invalid("port", &found, "must be an integer between 1 and 65535");
        }
        port
    }

    fn protocol(&mut self, found: Option<Value>) -> Option<Protocol> {
        let found = found?;
        match serde_json::from_value::<ListenerProtocol>(found.clone())
            .ok()
            .filter(|_| found.is_string())
        {
            Some(ListenerProtocol::Tcp | ListenerProtocol::Tls) => Some(Protocol::Tcp),
            Some(ListenerProtocol::Udp | ListenerProtocol::Quic) => Some(Protocol::Udp),
            None => {
                self.invalid("protocol", &found, "must be TCP, TLS, UDP or QUIC");
                None
            }
        }
    }

    fn client(&mut self, found: Option<Value>) -> Option<SocketAddr> {
        let Some(found) = found else {
            self.add_error(
                "client",
                CauseReason::FieldValueRequired,
                "must be the client's address and port, such as 192.0.2.7:50000",
            );
            return None;
        };
        let client = socket(&found);
        if client.is_none() {
            self.invalid(
                "client",
                &found,
                "must be an address and port such as 192.0.2.7:50000 or [2001:db8::1]:50000",
            );
        }
        client
    }

    fn without(&mut self, found: Option<Value>) -> Vec<SocketAddr> {
        let Some(found) = found else {
            return Vec::new();
        };
        let entries = found.as_array().filter(|entries| entries.len() <= MAX_EXCLUDED);
        let Some(entries) = entries else {
            self.invalid("without", &found, "must be a list of at most 64 endpoints");
            return Vec::new();
        };
        let mut endpoints = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            match socket(entry) {
                Some(endpoint) => endpoints.push(endpoint),
                None => {
                    let rule = "must be the address and port of an endpoint, such as 10.0.0.1:5432";
                    self.invalid(&format!("without[{index}]"), entry, rule);
                }
            }
        }
        endpoints
    }

    fn with_object(&mut self, found: Option<Value>) -> Option<Value> {
        let found = found?;
        if !found.is_object() {
            self.invalid("withObject", &found, "must be a manifest");
            return None;
        }
        Some(found)
    }
}

fn socket(value: &Value) -> Option<SocketAddr> {
    let address: SocketAddr = value.as_str()?.parse().ok()?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::create_only::unknown_fields;
    use crate::resources::types::field_names;

    #[test]
    fn valid_spec_is_parsed() {
        let review = json!({"spec": {
            "gateway": "edge", "port": 5432, "protocol": "TCP", "client": "[::ffff:192.0.2.7]:1", "sni": "a.example",
            "without": ["10.0.0.1:1"], "withObject": {"kind": "Service"},
        }});
        let spec = Spec::read(&review).expect("valid");
        assert_eq!(spec.gateway, "edge");
        assert_eq!(spec.selector, ListenerSelector::At(Protocol::Tcp, 5432));
        assert_eq!(spec.client.to_string(), "192.0.2.7:1");
        assert_eq!(spec.sni.as_deref(), Some("a.example"));
        assert_eq!(spec.without.len(), 1);
        assert_eq!(spec.with_object, Some(json!({"kind": "Service"})));
        assert_eq!(unknown_fields(&review, &field_names::<RouteReviewSpec>()), [""; 0]);
        let named = json!({"spec": {"gateway": "edge", "listener": "main", "client": "1.1.1.1:1", "x": 1}, "y": 2});
        assert_eq!(
            Spec::read(&named).expect("valid").selector,
            ListenerSelector::Named("main".to_owned())
        );
        assert_eq!(
            unknown_fields(&named, &field_names::<RouteReviewSpec>()),
            ["y", "spec.x"]
        );
    }

    #[test]
    fn every_invalid_field_is_reported() {
        let fields = |review: Value| -> Vec<String> {
            let causes = Spec::read(&review).expect_err("faulty");
            causes.into_iter().map(|cause| cause.field).collect()
        };
        assert_eq!(fields(json!({})), ["spec.gateway", "spec.listener", "spec.client"]);
        assert_eq!(
            fields(json!({"spec": {
                "gateway": 1, "port": 70000, "protocol": "SCTP", "client": "x", "sni": "x".repeat(300),
                "without": ["10.0.0.1:1", "y", 3], "withObject": [],
            }})),
            [
                "spec.gateway",
                "spec.gateway",
                "spec.port",
                "spec.protocol",
                "spec.client",
                "spec.sni",
                "spec.without[1]",
                "spec.without[2]",
                "spec.withObject",
            ]
        );
        let both =
            json!({"spec": {"gateway": "g", "listener": "l", "port": 1, "protocol": "TCP", "client": "1.1.1.1:1"}});
        assert_eq!(fields(both), ["spec.listener"]);
        let half = json!({"spec": {"gateway": "g", "port": 1, "client": "1.1.1.1:1"}});
        assert_eq!(fields(half), ["spec.listener"]);
        let many =
            json!({"spec": {"gateway": "g", "listener": "l", "client": "1.1.1.1:1", "without": vec!["1.1.1.1:1"; 65]}});
        assert_eq!(fields(many), ["spec.without"]);
    }
}
