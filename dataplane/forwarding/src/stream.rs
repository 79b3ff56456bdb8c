//! The replication stream: its messages, and the log that it is read from. Pure.
//!
//! Each node pulls from each other node: first a snapshot of the whole table, then the log of changes. A change is the flow's whole
//! state, so applying one twice does no harm. The stream repairs lost records, carries counters and deletions, and distributes the keys
//! of the records. Its transport must be authenticated and confidential.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_accounting::handover::SessionLabels;
use serde::{Deserialize, Serialize};

use crate::abi::Flow;
use crate::connections;
use crate::engine::AutoKey;
use crate::lifetime::SECOND;

/// The first byte of a request, and the version of the messages and of [`Flow`]. No JSON document begins with it.
pub(crate) const VERSION: u8 = 1;

/// The first byte of a message that [`with_auto`] has extended.
const AUTO_VERSION: u8 = 2;

/// The first byte of a response that [`with_labels`] has extended.
const LABELS_VERSION: u8 = 3;

/// The first byte of a response that [`with_proxied`] has extended, and of the block with which a request asks for that.
const PROXIED_VERSION: u8 = 4;

/// The labels of flows that were handed over, by flow ID.
pub(crate) type Labels = Vec<(u64, Arc<SessionLabels>)>;

/// Flows in one response.
pub(crate) const BATCH: usize = 4096;

/// Changes that the log keeps, and for how long. A reader that falls further behind starts again with a snapshot.
const LOG_CHANGES: usize = 131_072;
pub(crate) const LOG_AGE: i64 = 10 * SECOND;

/// A reader's position in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// Identifies the sender's table.
    pub(crate) session: u64,
    /// The next slot, until the snapshot is complete.
    pub(crate) snapshot: Option<u32>,
    pub(crate) position: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) wants_flows: bool,
    pub(crate) cursor: Option<Cursor>,
}

/// A node's status, sent in every response.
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
    /// The listeners in mode Auto that it forwards. [`with_auto`] encodes them.
    #[serde(skip)]
    pub(crate) auto_nat: BTreeSet<AutoKey>,
    /// The listeners in mode Auto whose probes have failed. [`with_proxied`] encodes them.
    #[serde(skip)]
    pub(crate) auto_failed: BTreeSet<AutoKey>,
    /// The endpoints on the node itself, and whether each answers its NAT source address. [`with_auto`] encodes them too.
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

/// The fields of a [`Status`] that a prefix carries.
type Extension = (BTreeSet<AutoKey>, BTreeMap<SocketAddr, bool>);

/// A response, which flows follow.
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

pub(crate) fn encode(message: &impl Serialize, flows: &[Flow]) -> Vec<u8> {
    let mut bytes = postcard::to_extend(message, vec![VERSION]).unwrap_or_default();
    bytes.extend_from_slice(bytemuck::cast_slice(flows));
    bytes
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(T, Vec<Flow>)> {
    let (message, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
    let (flows, remainder) = rest.as_chunks::<{ size_of::<Flow>() }>();
    let flows = flows.iter().map(|flow| bytemuck::pod_read_unaligned(flow));
    remainder.is_empty().then(|| (message, flows.collect()))
}

/// Prefixes a message with the [`Extension`] of each of its statuses, unless all are empty.
pub(crate) fn with_auto<'a>(message: Vec<u8>, statuses: impl IntoIterator<Item = &'a Status>) -> Vec<u8> {
    let sets = Vec::from_iter((statuses.into_iter()).map(|status| (&status.auto_nat, &status.local_endpoints)));
    if sets
        .iter()
        .all(|(auto_nat, endpoints)| auto_nat.is_empty() && endpoints.is_empty())
    {
        return message;
    }
    [
        postcard::to_extend(&sets, vec![AUTO_VERSION]).unwrap_or_default(),
        message,
    ]
    .concat()
}

/// The inverse of [`with_auto`].
pub(crate) fn split_auto(bytes: &[u8]) -> Option<(Vec<Extension>, &[u8])> {
    match bytes.strip_prefix(&[AUTO_VERSION]) {
        Some(extended) => postcard::take_from_bytes(extended).ok(),
        None => Some((Vec::new(), bytes)),
    }
}

/// Prefixes a response with labels, if there are any.
pub(crate) fn with_labels(response: Vec<u8>, labels: &Labels) -> Vec<u8> {
    if labels.is_empty() {
        return response;
    }
    [
        postcard::to_extend(labels, vec![LABELS_VERSION]).unwrap_or_default(),
        response,
    ]
    .concat()
}

/// The inverse of [`with_labels`].
pub(crate) fn split_labels(bytes: &[u8]) -> Option<(Labels, &[u8])> {
    match bytes.strip_prefix(&[LABELS_VERSION]) {
        Some(extended) => postcard::take_from_bytes(extended).ok(),
        None => Some((Vec::new(), bytes)),
    }
}

/// The part of a response about the sender's proxy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Proxied {
    pub(crate) auto_failed: BTreeSet<AutoKey>,
    pub(crate) connections: connections::Update,
}

/// A request with the cursor for [`Proxied`], which takes the place of one flow.
pub(crate) fn encode_request(request: &Request, cursor: Option<connections::Cursor>) -> Vec<u8> {
    let mut block = postcard::to_extend(&cursor, vec![PROXIED_VERSION]).unwrap_or_default();
    block.resize(size_of::<Flow>(), 0);
    encode(request, &[bytemuck::pod_read_unaligned(&block)])
}

/// The inverse of [`encode_request`].
pub(crate) fn decode_request(bytes: &[u8]) -> Option<(Request, Option<connections::Cursor>)> {
    let (request, blocks) = decode::<Request>(bytes)?;
    let cursor = bytemuck::bytes_of(blocks.first()?).strip_prefix(&[PROXIED_VERSION])?;
    Some((request, postcard::from_bytes(cursor).ok()?))
}

/// Prefixes a response with the part about the sender's proxy.
pub(crate) fn with_proxied(response: Vec<u8>, proxied: &Proxied) -> Vec<u8> {
    let prefix = postcard::to_extend(proxied, vec![PROXIED_VERSION]).unwrap_or_default();
    [prefix, response].concat()
}

/// The inverse of [`with_proxied`].
pub(crate) fn split_proxied(bytes: &[u8]) -> Option<(Proxied, &[u8])> {
    postcard::take_from_bytes(bytes.strip_prefix(&[PROXIED_VERSION])?).ok()
}

pub(crate) fn decode_response(bytes: &[u8]) -> Option<(Header, Vec<Flow>)> {
    let (mut sets, message) = split_auto(bytes)?;
    let (mut header, flows) = decode::<Header>(message)?;
    (header.status.auto_nat, header.status.local_endpoints) = sets.pop().unwrap_or_default();
    Some((header, flows))
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    /// Each with the time at which it was added. A `VecDeque` would leave its smaller buffers in the heap as it grows.
    changes: imbl::Vector<(i64, Flow)>,
    first: u64,
    /// Until then no change is dropped for its age.
    kept_until: i64,
    /// The IDs of the flows that have closed in that time, in two generations of at most [`LOG_CHANGES`].
    closed: [BTreeSet<u64>; 2],
}

impl Log {
    pub(crate) fn push(&mut self, now: i64, flow: Flow) {
        if self.changes.len() == LOG_CHANGES {
            self.changes.pop_front();
            self.first += 1;
        }
        self.changes.push_back((now, flow));
    }

    /// A peer that returns from a partition needs the closes that it has missed, and a snapshot has only the latest.
    pub(crate) fn keep_for_absent_peer(&mut self, now: i64) {
        self.kept_until = now + LOG_AGE;
    }

    /// An absent peer's log has older changes of the flow, which may arrive after the table has forgotten it.
    pub(crate) fn remember_close(&mut self, now: i64, flow: &Flow) {
        if now >= self.kept_until || !flow.is_closed_for_good() {
            return;
        }
        if self.closed[0].len() == LOG_CHANGES {
            self.closed[1] = std::mem::take(&mut self.closed[0]);
        }
        self.closed[0].insert(flow.mapping.id);
    }

    pub(crate) fn remembers_close(&self, flow: &Flow) -> bool {
        self.closed.iter().any(|ids| ids.contains(&flow.mapping.id))
    }

    pub(crate) fn trim(&mut self, now: i64) {
        if now < self.kept_until {
            return;
        }
        self.closed = Default::default();
        while self.changes.front().is_some_and(|(added, _)| *added < now - LOG_AGE) {
            self.changes.pop_front();
            self.first += 1;
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// At most `most` changes from a position on; `None` if the log no longer has it.
    pub(crate) fn since(&self, position: u64, most: usize) -> Option<Vec<Flow>> {
        let skipped = usize::try_from(position.checked_sub(self.first)?).ok()?;
        let indexes = (skipped <= self.changes.len()).then_some(skipped..self.changes.len())?;
        let mut changes = self.changes.focus();
        Some(indexes.take(most).map(|index| changes.index(index).1).collect())
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, Protocol, SocketKey};

    use super::*;
    use crate::abi::flag;

    #[test]
    fn closes_are_remembered_while_a_peer_is_absent_unless_they_are_timeouts() {
        let flows = [(1, flag::CLOSED), (2, flag::CLOSED | flag::EXPIRED), (3, 0)].map(|(id, flags)| {
            let mut flow = Flow::default();
            (flow.mapping.id, flow.flags) = (id, flags);
            flow
        });
        let mut log = Log::default();
        let remembered = |log: &Log| flows.map(|flow| log.remembers_close(&flow));
        log.remember_close(0, &flows[0]);
        assert_eq!(remembered(&log), [false; 3]);
        log.keep_for_absent_peer(0);
        flows.iter().for_each(|flow| log.remember_close(1, flow));
        log.trim(LOG_AGE - 1);
        assert_eq!(remembered(&log), [true, false, false]);
        log.trim(LOG_AGE);
        assert_eq!(remembered(&log), [false; 3]);
    }

    #[test]
    fn a_reader_that_falls_behind_is_told_so() {
        let mut log = Log::default();
        for term in 0..3 {
            log.push(
                i64::from(term) * LOG_AGE,
                Flow {
                    term,
                    ..Flow::default()
                },
            );
        }
        log.trim(2 * LOG_AGE);
        let terms = |position| {
            Some(
                log.since(position, 9)?
                    .iter()
                    .map(|flow| flow.term)
                    .collect::<Vec<u32>>(),
            )
        };
        assert_eq!([0, 1, 3, 4].map(terms), [None, Some(vec![1, 2]), Some(vec![]), None]);
    }

    #[test]
    fn only_auto_listeners_change_the_version() {
        let socket = SocketKey {
            protocol: Protocol::Tcp,
            address: BindAddress::Exactly([192, 0, 2, 1].into()),
            port: 443,
        };
        for (auto_nat, version) in [
            (BTreeSet::new(), VERSION),
            (BTreeSet::from([(socket, None)]), AUTO_VERSION),
        ] {
            let header = Header {
                status: Status {
                    auto_nat,
                    ..Status::default()
                },
                now: 1,
                floor: 2,
                next: None,
                has_more: false,
            };
            let bytes = with_auto(encode(&header, &[Flow::default()]), [&header.status]);
            let (decoded, flows) = decode_response(&bytes).expect("valid");
            assert_eq!((bytes[0], decoded.status, flows.len()), (version, header.status, 1));
        }
    }

    #[test]
    fn a_damaged_message_is_refused() {
        let request = Request {
            wants_flows: true,
            cursor: None,
        };
        let bytes = encode(&request, &[Flow::default()]);
        assert_eq!(decode::<Request>(&bytes).map(|(_, flows)| flows.len()), Some(1));
        assert!(decode::<Request>(&bytes[..bytes.len() - 1]).is_none());
        assert!(decode::<Request>(b"{}").is_none());
    }
}
