//! The messages of the replication stream. Pure.
//!
//! Each node pulls from each other node: first a snapshot of the whole table, then the log of changes. A change is the flow's whole
//! state, so applying one twice does no harm. The stream repairs lost records, carries counters and deletions, and distributes the keys
//! of the records. Its transport must be authenticated and confidential.

pub(crate) mod level_11;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_accounting::handover::SessionLabels;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Level11,
    Current,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) wants_flows: bool,
    pub(crate) flows: Option<Cursor>,
    pub(crate) connections: Option<connections::Cursor>,
}

/// A node's status, sent in every response. The sections of an upgrade have it without the skipped fields.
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Response {
    pub(crate) header: Header,
    /// `None` at cluster level 11.
    pub(crate) progress: Option<Progress>,
    pub(crate) labels: Labels,
    pub(crate) connections: connections::Update,
    /// They follow the message as they are in the table.
    #[serde(skip)]
    pub(crate) flows: Vec<Flow>,
}

impl Format {
    /// `None` if the message is no request of the stream.
    pub(crate) fn of_request(bytes: &[u8]) -> Option<Format> {
        match *bytes.first()? {
            VERSION => Some(Format::Current),
            level_11::VERSION => Some(Format::Level11),
            _ => None,
        }
    }
}

impl Request {
    pub(crate) fn encode(&self, format: Format) -> Vec<u8> {
        match format {
            Format::Level11 => level_11::encode_request(self),
            Format::Current => postcard::to_extend(self, vec![VERSION]).unwrap_or_default(),
        }
    }

    /// The response must have the same format.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Request, Format)> {
        let format = Format::of_request(bytes)?;
        let request = match format {
            Format::Level11 => level_11::decode_request(bytes)?,
            Format::Current => postcard::from_bytes(bytes.get(1..)?).ok()?,
        };
        Some((request, format))
    }
}

impl Response {
    pub(crate) fn encode(self, format: Format) -> Vec<u8> {
        if format == Format::Level11 {
            return level_11::encode_response(self);
        }
        let status = &self.header.status;
        let uids = Vec::from_iter(self.labels.iter().map(|(_, labels)| labels.uid));
        let message = (
            &self,
            uids,
            &status.auto_nat,
            &status.auto_failed,
            &status.local_endpoints,
        );
        let mut bytes = postcard::to_extend(&message, vec![VERSION]).unwrap_or_default();
        bytes.extend_from_slice(bytemuck::cast_slice(&self.flows));
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Response> {
        let Some(bytes) = bytes.strip_prefix(&[VERSION]) else {
            return level_11::decode_response(bytes);
        };
        let ((mut response, uids, auto_nat, auto_failed, local_endpoints), rest): ((Response, Vec<_>, _, _, _), _) =
            postcard::take_from_bytes(bytes).ok()?;
        for ((_, labels), uid) in response.labels.iter_mut().zip(uids) {
            Arc::make_mut(labels).uid = uid;
        }
        let status = &mut response.header.status;
        (status.auto_nat, status.auto_failed, status.local_endpoints) = (auto_nat, auto_failed, local_endpoints);
        response.flows = read_flows(rest)?;
        Some(response)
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
    fn messages_survive_both_formats_and_damaged_ones_are_refused() {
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
        for format in [Format::Level11, Format::Current] {
            assert_eq!(Request::decode(&request.encode(format)), Some((request, format)));
            let response = Response {
                header: Header {
                    status: status.clone(),
                    now: 1,
                    floor: 2,
                    next: None,
                    has_more: false,
                },
                progress: Some(Progress::default()),
                labels: Labels::new(),
                connections: list.lock().read(None),
                flows: vec![Flow::default()],
            };
            let bytes = response.encode(format);
            let decoded = Response::decode(&bytes).expect("valid");
            assert_eq!((&decoded.header.status, decoded.flows.len()), (&status, 1));
            assert_eq!(decoded.progress.is_some(), format == Format::Current);
            assert!(Response::decode(&bytes[..bytes.len() - 1]).is_none());
        }
        assert!(Request::decode(b"{}").is_none());
    }
}
