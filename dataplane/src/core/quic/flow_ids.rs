//! The connection IDs that lead to a flow's endpoint.
//!
//! The endpoint's first ID is in its long headers, which also give the length of all its IDs. Later IDs are issued under
//! encryption, so each is learned when the client first uses it at the flow's address.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::header::{ConnectionId, Header, PacketType};
use crate::core::time::Micros;

/// IDs per flow. Beyond it the oldest is forgotten, and learned again if it is still in use.
const MAX_IDS: usize = 16;
/// A client can add [`MAX_IDS`] in this time. Its datagrams with further IDs are forwarded, but cause no replication.
const WINDOW: Duration = Duration::from_secs(1);

/// The connection IDs of one flow, which may carry several connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowIds {
    /// Newest first; none is empty.
    issued: Vec<ConnectionId>,
    /// The length of the endpoint's IDs, once it has answered.
    length: Option<u8>,
    server_id: Option<ConnectionId>,
    /// The destination IDs that clients made up for their first flights, which mean nothing at another address.
    #[serde(skip)]
    original: Vec<ConnectionId>,
    /// When the current window ends, and how many IDs the client has added in it.
    #[serde(skip)]
    window: (Micros, usize),
}

impl FlowIds {
    /// The IDs of a new flow to the same endpoint.
    pub(crate) fn for_new_path(&self) -> FlowIds {
        FlowIds {
            length: self.length,
            server_id: self.server_id,
            ..FlowIds::default()
        }
    }

    /// The endpoint's IDs.
    pub fn issued(&self) -> &[ConnectionId] {
        &self.issued
    }

    /// Those of the IDs that short headers can have, newest first. The ID of a Retry may have another length.
    pub(crate) fn of_short_headers(&self) -> impl Iterator<Item = &[u8]> {
        let ids = self.issued.iter().map(ConnectionId::as_bytes);
        ids.filter(|id| Some(id.len()) == self.length.map(usize::from))
    }

    /// The endpoint's QUIC-LB server ID, as [`ConnectionId::server_id`] returns it.
    pub(crate) fn server_id(&self) -> Option<ConnectionId> {
        self.server_id
    }

    /// Call when the flow changes its endpoint.
    pub(crate) fn forget_server_id(&mut self) {
        self.server_id = None;
    }

    /// Whether a client's datagram has a short header and teaches nothing new.
    #[inline]
    pub fn is_established(&self, datagram: &[u8]) -> bool {
        matches!(Header::parse(datagram), Some(header @ Header::Short(_)) if self.matches(header) || self.length == Some(0))
    }

    /// Whether a client's packet has one of the IDs.
    #[inline]
    pub fn matches(&self, header: Header<'_>) -> bool {
        match header {
            Header::Short(rest) => self.issued.iter().any(|id| rest.starts_with(id.as_bytes())),
            Header::Long(long) => {
                (self.issued.iter().chain(&self.original)).any(|id| id.as_bytes() == long.destination)
            }
        }
    }

    /// Whether a client's packet has the endpoint's server ID.
    pub(crate) fn matches_server_id(&self, header: Header<'_>) -> bool {
        let is_match = |own: ConnectionId| {
            ConnectionId::server_id(header.destination(), own.as_bytes().len().saturating_sub(1)) == Some(own)
        };
        self.server_id.is_some_and(is_match)
    }

    /// Records the destination ID of a new connection's first flight.
    pub(crate) fn add_original(&mut self, destination: &[u8]) {
        add(&mut self.original, destination);
    }

    /// Learns from a datagram of the endpoint. Returns whether anything has changed.
    #[inline]
    pub fn on_reply(&mut self, datagram: &[u8], server_id_length: Option<u8>) -> bool {
        let Some(Header::Long(long)) = Header::parse(datagram) else {
            return false;
        };
        let before = (self.length, self.server_id);
        match long.packet_type() {
            // It echoes the client's IDs.
            PacketType::VersionNegotiation => return false,
            // Its ID is only for the next Initial, and need not have the usual format.
            PacketType::Retry => {}
            PacketType::Initial | PacketType::ZeroRtt | PacketType::Handshake | PacketType::UnknownVersion => {
                self.length = u8::try_from(long.source.len()).ok();
                self.server_id =
                    server_id_length.and_then(|length| ConnectionId::server_id(long.source, length.into()));
            }
        }
        add(&mut self.issued, long.source) || before != (self.length, self.server_id)
    }

    /// Learns the ID of a client's packet that goes to this flow. Returns whether it was added.
    pub fn on_request(&mut self, header: Header<'_>, now: Micros) -> bool {
        let (Header::Short(rest), Some(length)) = (header, self.length) else {
            return false;
        };
        if now >= self.window.0 {
            self.window = (now.after(WINDOW), 0);
        }
        let is_added = self.window.1 < MAX_IDS && rest.get(..length.into()).is_some_and(|id| add(&mut self.issued, id));
        self.window.1 += usize::from(is_added);
        is_added
    }
}

fn add(ids: &mut Vec<ConnectionId>, bytes: &[u8]) -> bool {
    let Some(id) = ConnectionId::new(bytes).filter(|id| !bytes.is_empty() && !ids.contains(id)) else {
        return false;
    };
    ids.truncate(MAX_IDS - 1);
    ids.insert(0, id);
    true
}
