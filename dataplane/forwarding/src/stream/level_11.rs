//! The stream's messages at cluster level 11, and the sections of an in-place upgrade. Each extension is a prefix with a version byte.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::{Cursor, Header, Labels, Request, Response, Status, read_flows};
use crate::abi::Flow;
use crate::connections;
use crate::engine::AutoKey;

/// The first byte of a request, and the version of the messages and of [`Flow`]. No JSON document begins with it.
pub(super) const VERSION: u8 = 1;

/// The first byte of a message that [`with_auto`] has extended.
const AUTO_VERSION: u8 = 2;

/// The first byte of a response that [`with_labels`] has extended.
const LABELS_VERSION: u8 = 3;

/// The first byte of a response that [`with_proxied`] has extended, and of the block with which a request asks for that.
const PROXIED_VERSION: u8 = 4;

/// The fields of a [`Status`] that a prefix carries.
type Extension = (BTreeSet<AutoKey>, BTreeMap<SocketAddr, bool>);

pub(crate) fn encode(message: &impl Serialize, flows: &[Flow]) -> Vec<u8> {
    let mut bytes = postcard::to_extend(message, vec![VERSION]).unwrap_or_default();
    bytes.extend_from_slice(bytemuck::cast_slice(flows));
    bytes
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(T, Vec<Flow>)> {
    let (message, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
    Some((message, read_flows(rest)?))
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
fn with_labels(response: Vec<u8>, labels: &Labels) -> Vec<u8> {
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
fn split_labels(bytes: &[u8]) -> Option<(Labels, &[u8])> {
    match bytes.strip_prefix(&[LABELS_VERSION]) {
        Some(extended) => postcard::take_from_bytes(extended).ok(),
        None => Some((Vec::new(), bytes)),
    }
}

/// The part of a response about the sender's proxy.
#[derive(Serialize, Deserialize)]
struct Proxied {
    auto_failed: BTreeSet<AutoKey>,
    connections: connections::Update,
}

/// The cursor of the connections takes the place of one flow.
pub(super) fn encode_request(request: &Request) -> Vec<u8> {
    let mut block = postcard::to_extend(&request.connections, vec![PROXIED_VERSION]).unwrap_or_default();
    block.resize(size_of::<Flow>(), 0);
    encode(
        &(request.wants_flows, request.flows),
        &[bytemuck::pod_read_unaligned(&block)],
    )
}

pub(super) fn decode_request(bytes: &[u8]) -> Option<Request> {
    let ((wants_flows, flows), blocks) = decode::<(bool, Option<Cursor>)>(bytes)?;
    let cursor = bytemuck::bytes_of(blocks.first()?).strip_prefix(&[PROXIED_VERSION])?;
    Some(Request {
        wants_flows,
        flows,
        connections: postcard::from_bytes(cursor).ok()?,
    })
}

pub(super) fn encode_response(response: Response) -> Vec<u8> {
    let message = with_auto(encode(&response.header, &response.flows), [&response.header.status]);
    let proxied = Proxied {
        auto_failed: response.header.status.auto_failed,
        connections: response.connections,
    };
    let prefix = postcard::to_extend(&proxied, vec![PROXIED_VERSION]).unwrap_or_default();
    [prefix, with_labels(message, &response.labels)].concat()
}

pub(super) fn decode_response(bytes: &[u8]) -> Option<Response> {
    let (proxied, bytes): (Proxied, _) = postcard::take_from_bytes(bytes.strip_prefix(&[PROXIED_VERSION])?).ok()?;
    let (labels, bytes) = split_labels(bytes)?;
    let (mut sets, message) = split_auto(bytes)?;
    let (mut header, flows) = decode::<Header>(message)?;
    (header.status.auto_nat, header.status.local_endpoints) = sets.pop().unwrap_or_default();
    header.status.auto_failed = proxied.auto_failed;
    Some(Response {
        header,
        progress: None,
        labels,
        connections: proxied.connections,
        flows,
    })
}
