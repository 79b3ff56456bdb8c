//! Validates the spec of a `PacketTrace`, and encodes its continue token.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_plan::session::Network;
use guideway_plan::trace::{TraceCursor, TraceFilter};
use guideway_resources::validation::{Cause, CauseReason};
use serde::Deserialize;
use serde_json::Value;

use crate::resources::types::packet_trace::TraceSpec;

/// Of the trace's name and its namespace, which the nodes keep in memory.
const MAX_NAME_BYTES: usize = 63;

/// The position in each node's trace.
pub(super) type Cursors = BTreeMap<NodeId, TraceCursor>;

pub(super) struct Spec {
    pub(super) filter: TraceFilter,
    pub(super) cursors: Cursors,
    pub(super) stop: bool,
}

impl Spec {
    pub(super) fn read(name: &str, spec: &Value) -> Result<Spec, Vec<Cause>> {
        let sent = TraceSpec::deserialize(spec).map_err(|error| vec![cause("spec", error.to_string())])?;
        let mut causes = Vec::new();
        let mut check = |field: &str, value: &str, is_valid: bool, rule: &str| {
            if !is_valid {
                causes.push(cause(field, format!("Invalid value: {value:?}: {rule}")));
            }
        };
        let is_name = |name: &str| (1..=MAX_NAME_BYTES).contains(&name.len());
        let rule = "must have 1 to 63 characters, and be the same in every request of the trace";
        check("metadata.name", name, is_name(name), rule);
        let client = sent.client.parse::<Network>().ok();
        let rule = "must be an address such as 10.0.0.7, or a CIDR such as 10.0.0.0/8";
        check("spec.client", &sent.client, client.is_some(), rule);
        let to = destination(&sent.to);
        let rule = "must be the address and port that the client sends to, such as 192.0.2.1:443 or [2001:db8::1]:443";
        check("spec.to", &sent.to, to.is_some(), rule);
        let protocol = match sent.protocol.as_deref() {
            None => None,
            Some("TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some(other) => {
                check("spec.protocol", other, false, "must be TCP or UDP");
                None
            }
        };
        if let Some(namespace) = &sent.namespace {
            check(
                "spec.namespace",
                namespace,
                is_name(namespace),
                "must be the name of a namespace",
            );
        }
        let cursors = parse_cursors(&sent.continue_token);
        let rule = "must be status.continue of the last response";
        check("spec.continue", &sent.continue_token, cursors.is_some(), rule);
        match (client, to, cursors) {
            (Some(client), Some(to), Some(cursors)) if causes.is_empty() => Ok(Spec {
                filter: TraceFilter {
                    client,
                    to,
                    protocol,
                    namespace: sent.namespace,
                    skip_data: sent.skip_data,
                },
                cursors,
                stop: sent.stop,
            }),
            _ => Err(causes),
        }
    }
}

pub(super) fn continue_token(cursors: &Cursors) -> String {
    let parts =
        (cursors.iter()).map(|(node, TraceCursor { id, events, lost })| format!("{}-{id}-{events}-{lost}", node.0));
    parts.collect::<Vec<String>>().join(".")
}

fn parse_cursors(token: &str) -> Option<Cursors> {
    let cursor = |part: &str| {
        let numbers: Option<Vec<u64>> = part.split('-').map(|number| number.parse().ok()).collect();
        let [node, id, events, lost] = <[u64; 4]>::try_from(numbers?).ok()?;
        Some((NodeId(node), TraceCursor { id, events, lost }))
    };
    token.split_terminator('.').map(cursor).collect()
}

fn destination(text: &str) -> Option<SocketAddr> {
    let written: SocketAddr = text.parse().ok()?;
    let address = written.ip().to_canonical();
    (written.port() != 0 && !address.is_unspecified()).then(|| SocketAddr::new(address, written.port()))
}

fn cause(field: &str, message: String) -> Cause {
    Cause {
        field: field.to_owned(),
        reason: CauseReason::FieldValueInvalid,
        message,
    }
}
