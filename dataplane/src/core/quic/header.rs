//! Packet headers and connection IDs (RFC 8999; RFC 9000, 17; RFC 9369, 3).

use serde::{Deserialize, Serialize};

/// The smallest datagram that may start a connection (RFC 9000, 14.1).
pub const MIN_INITIAL_BYTES: usize = 1200;

pub(super) const VERSION_1: u32 = 1;
pub(super) const VERSION_2: u32 = 0x6b33_43cf;
const LONG_HEADER: u8 = 0x80;
const FIXED_BIT: u8 = 0x40;
/// The config rotation bits of a QUIC-LB connection ID. All ones mark it as unroutable.
const CONFIG_BITS: u8 = 0xe0;

/// A connection ID of version 1 or 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionId {
    length: u8,
    bytes: [u8; ConnectionId::MAX_LENGTH],
}

/// The header of a datagram's first packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header<'a> {
    /// The bytes after the first. They start with the destination connection ID, whose length is not encoded.
    Short(&'a [u8]),
    /// Used during the handshake.
    Long(LongHeader<'a>),
}

/// The version-independent fields of a long header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongHeader<'a> {
    first: u8,
    /// The version; 0 in a Version Negotiation packet.
    pub version: u32,
    /// The destination connection ID.
    pub destination: &'a [u8],
    /// The source connection ID.
    pub source: &'a [u8],
    /// The rest of the datagram.
    pub(super) rest: &'a [u8],
}

/// The type of a packet with a long header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacketType {
    /// Carries the ClientHello or the ServerHello.
    Initial,
    /// Carries early data.
    ZeroRtt,
    /// Carries the rest of the handshake.
    Handshake,
    /// Asks the client to prove its address.
    Retry,
    /// Lists a server's versions.
    VersionNegotiation,
    /// Any packet of a version other than 1 and 2.
    UnknownVersion,
}

impl ConnectionId {
    /// The most bytes that it may have.
    pub const MAX_LENGTH: usize = 20;

    /// `None` if it is too long.
    pub fn new(bytes: &[u8]) -> Option<ConnectionId> {
        let mut id = ConnectionId {
            length: u8::try_from(bytes.len()).ok()?,
            ..ConnectionId::default()
        };
        id.bytes.get_mut(..bytes.len())?.copy_from_slice(bytes);
        Some(id)
    }

    /// The config rotation bits and the plaintext QUIC-LB server ID of `length` bytes at the start of a connection ID.
    pub(crate) fn server_id(connection_id: &[u8], length: usize) -> Option<ConnectionId> {
        let mut id = ConnectionId::new(connection_id.get(..=length)?)?;
        id.bytes[0] &= CONFIG_BITS;
        (id.bytes[0] != CONFIG_BITS).then_some(id)
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..usize::from(self.length)).unwrap_or(&self.bytes)
    }
}

impl<'a> Header<'a> {
    /// `None` if the datagram is empty, or ends within a long header's connection IDs.
    #[inline]
    pub fn parse(datagram: &'a [u8]) -> Option<Header<'a>> {
        let (&first, rest) = datagram.split_first()?;
        if first & LONG_HEADER == 0 {
            return Some(Header::Short(rest));
        }
        let (version, rest) = rest.split_first_chunk()?;
        let (destination, rest) = length_prefixed(rest)?;
        let (source, rest) = length_prefixed(rest)?;
        Some(Header::Long(LongHeader {
            first,
            version: u32::from_be_bytes(*version),
            destination,
            source,
            rest,
        }))
    }

    /// Bytes that start with the destination connection ID.
    pub fn destination(&self) -> &'a [u8] {
        match self {
            Header::Short(rest) => rest,
            Header::Long(long) => long.destination,
        }
    }

    /// The long header, if the client may have made up the destination connection ID for a new connection.
    pub fn first_flight(&self) -> Option<LongHeader<'a>> {
        let Header::Long(long) = self else { return None };
        match long.packet_type() {
            PacketType::Initial | PacketType::ZeroRtt | PacketType::UnknownVersion => Some(*long),
            PacketType::Handshake | PacketType::Retry | PacketType::VersionNegotiation => None,
        }
    }
}

impl LongHeader<'_> {
    /// Version 2 numbers the types differently.
    pub(crate) fn packet_type(&self) -> PacketType {
        match (self.version, self.first >> 4 & 3) {
            (0, _) => PacketType::VersionNegotiation,
            (VERSION_1, 0) | (VERSION_2, 1) => PacketType::Initial,
            (VERSION_1, 1) | (VERSION_2, 2) => PacketType::ZeroRtt,
            (VERSION_1, 2) | (VERSION_2, 3) => PacketType::Handshake,
            (VERSION_1 | VERSION_2, _) => PacketType::Retry,
            _ => PacketType::UnknownVersion,
        }
    }

    /// The Version Negotiation packet that answers this one. It is always shorter than [`MIN_INITIAL_BYTES`].
    pub fn version_negotiation(&self) -> Vec<u8> {
        let mut packet = vec![LONG_HEADER | FIXED_BIT, 0, 0, 0, 0];
        for id in [self.source, self.destination] {
            packet.push(u8::try_from(id.len()).unwrap_or(u8::MAX));
            packet.extend_from_slice(id);
        }
        packet.extend([VERSION_1, VERSION_2].map(u32::to_be_bytes).as_flattened());
        packet
    }
}

fn length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(length))
}
