//! The messages of the replication stream. Pure.
//!
//! Each node pulls from each other node: first a snapshot of the whole table, then the log of changes. A change is the flow's whole
//! state, so applying one twice does no harm. The stream repairs lost records, carries counters and deletions, and distributes the keys
//! of the records. Its transport must be authenticated and confidential.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_accounting::handover::SessionLabels;
use guideway_plan::session::SessionUid;
use serde::{Deserialize, Serialize};

use crate::abi::Flow;
use crate::connections;
use crate::engine::AutoKey;
use crate::lifecycle::Progress;

/// The first byte of a message, and the version of its types and of [`Flow`]. No other request of a peer begins with it.
const VERSION: u8 = 5;

/// The labels of flows that were handed over, by flow ID.
pub(crate) type Labels = Vec<(u64, Arc<SessionLabels>)>;

/// Flows in one response.
pub(crate) const BATCH: usize = 4096;

/// A reader's position in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// Identifies the sender's table.
    pub(crate) session: u64,
    /// The next slot, until the snapshot is complete.
    pub(crate) snapshot: Option<u32>,
    pub(crate) position: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) wants_flows: bool,
    pub(crate) flows: Option<Cursor>,
    pub(crate) connections: Option<connections::Cursor>,
}

/// A node's status, sent in every response. The skipped fields travel beside it, there and in the sections of an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Whether its program is attached.
    pub(crate) is_running: bool,
    /// Whether it has a flow table, and so takes records.
    pub(crate) has_table: bool,
    pub(crate) has_flows: bool,
    pub(crate) record_key: [u64; 2],
    /// The floating addresses that it has.
    pub(crate) held: BTreeSet<IpAddr>,
    /// The addresses on which it may have proxied connections.
    pub(crate) local: BTreeSet<IpAddr>,
    /// The addresses of its interfaces.
    pub(crate) addresses: Vec<IpAddr>,
    /// The listeners in mode Auto that it forwards.
    #[serde(skip)]
    pub(crate) auto_nat: BTreeSet<AutoKey>,
    /// The listeners in mode Auto whose probes have failed.
    #[serde(skip)]
    pub(crate) auto_failed: BTreeSet<AutoKey>,
    /// The endpoints on the node itself, and whether each answers its NAT source address.
    #[serde(skip)]
    pub(crate) local_endpoints: BTreeMap<SocketAddr, bool>,
}

impl Status {
    /// Whether the fields are equal from which the program's maps are written.
    pub(crate) fn is_same_for_maps(&self, other: &Status) -> bool {
        let Status {
            is_running,
            has_table,
            has_flows: _,
            record_key,
            held,
            local,
            addresses,
            auto_nat: _,
            auto_failed: _,
            local_endpoints,
        } = self;
        (is_running, has_table, record_key) == (&other.is_running, &other.has_table, &other.record_key)
            && (held, local, addresses) == (&other.held, &other.local, &other.addresses)
            && *local_endpoints == other.local_endpoints
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) status: Status,
    /// The sender's clock, to which the flows' times refer.
    pub(crate) now: i64,
    /// The number of its last record.
    pub(crate) floor: u64,
    pub(crate) next: Option<Cursor>,
    pub(crate) has_more: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) header: Header,
    pub(crate) progress: Progress,
    pub(crate) labels: Labels,
    pub(crate) connections: connections::Update,
    pub(crate) flows: Vec<Flow>,
}

/// A [`Response`] as it is sent. The flows follow it as they are in the table.
#[derive(Serialize, Deserialize)]
struct Message {
    header: Header,
    /// The format has the tag of an option. A message without progress is refused.
    progress: Option<Progress>,
    labels: Labels,
    connections: connections::Update,
    /// In the order of the labels.
    uids: Vec<SessionUid>,
    auto_nat: BTreeSet<AutoKey>,
    auto_failed: BTreeSet<AutoKey>,
    local_endpoints: BTreeMap<SocketAddr, bool>,
}

/// Whether a peer's request belongs to the stream.
pub(crate) fn is_request(bytes: &[u8]) -> bool {
    bytes.first() == Some(&VERSION)
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![VERSION]).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Request> {
        postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
    }
}

impl Response {
    pub(crate) fn encode(mut self) -> Vec<u8> {
        let status = &mut self.header.status;
        let message = Message {
            uids: self.labels.iter().map(|(_, labels)| labels.uid).collect(),
            auto_nat: std::mem::take(&mut status.auto_nat),
            auto_failed: std::mem::take(&mut status.auto_failed),
            local_endpoints: std::mem::take(&mut status.local_endpoints),
            header: self.header,
            progress: Some(self.progress),
            labels: self.labels,
            connections: self.connections,
        };
        let mut bytes = postcard::to_extend(&message, vec![VERSION]).unwrap_or_default();
        bytes.extend_from_slice(bytemuck::cast_slice(&self.flows));
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Response> {
        let (mut message, flows) = postcard::take_from_bytes::<Message>(bytes.strip_prefix(&[VERSION])?).ok()?;
        for ((_, labels), uid) in message.labels.iter_mut().zip(message.uids) {
            Arc::make_mut(labels).uid = uid;
        }
        let status = &mut message.header.status;
        status.auto_nat = message.auto_nat;
        status.auto_failed = message.auto_failed;
        status.local_endpoints = message.local_endpoints;
        Some(Response {
            header: message.header,
            progress: message.progress?,
            labels: message.labels,
            connections: message.connections,
            flows: read_flows(flows)?,
        })
    }
}

fn read_flows(bytes: &[u8]) -> Option<Vec<Flow>> {
    let (flows, remainder) = bytes.as_chunks::<{ size_of::<Flow>() }>();
    let flows = flows.iter().map(|flow| bytemuck::pod_read_unaligned(flow));
    remainder.is_empty().then(|| flows.collect())
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, Protocol, SocketKey};

    use super::*;
    use crate::connections::SharedList;

    #[test]
    fn messages_survive_encoding_and_damaged_ones_are_refused() {
        let socket = SocketKey {
            protocol: Protocol::Tcp,
            address: BindAddress::Exactly([192, 0, 2, 1].into()),
            port: 443,
        };
        let (list, listeners) = (SharedList::new(7), BTreeSet::from([(socket, None)]));
        let request = Request {
            wants_flows: true,
            flows: None,
            connections: Some(list.lock().end()),
        };
        let status = Status {
            auto_nat: listeners.clone(),
            auto_failed: listeners,
            local_endpoints: [(([192, 0, 2, 1], 80).into(), true)].into(),
            ..Status::default()
        };
        assert_eq!(Request::decode(&request.encode()), Some(request));
        let response = Response {
            header: Header {
                status: status.clone(),
                now: 1,
                floor: 2,
                next: None,
                has_more: false,
            },
            progress: Progress::default(),
            labels: Labels::new(),
            connections: list.lock().read(None),
            flows: vec![Flow::default()],
        };
        let bytes = response.encode();
        let decoded = Response::decode(&bytes).expect("valid");
        assert_eq!((&decoded.header.status, decoded.flows.len()), (&status, 1));
        assert!(Response::decode(&bytes[..bytes.len() - 1]).is_none());
        assert!(Request::decode(b"{}").is_none());
    }
}
