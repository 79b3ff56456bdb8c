//! The PROXY protocol, whose header conveys the original addresses of a connection or datagram. Section numbers refer
//! to HAProxy's `doc/proxy-protocol.txt`.
//!
//! The codec does no I/O. [`HeaderReader`] parses a header incrementally.

use std::net::{IpAddr, SocketAddr};

mod checksum;
mod encode;
mod reader;
pub mod tlv;
mod v1;
mod v2;

pub use self::encode::{ClientCertificate, Message, Secured, encode};
pub use self::reader::{HeaderReader, Reading};
pub use self::tlv::Tlvs;

/// The protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// A line of text (section 2.1); for TCP only.
    V1,
    /// Binary, with room for TLVs (section 2.2).
    V2,
}

/// The transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// TCP.
    Stream,
    /// UDP.
    Datagram,
}

/// The original source and destination, in one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    source: SocketAddr,
    destination: SocketAddr,
}

impl Addresses {
    /// If only one address is IPv4, it is mapped to IPv6 (RFC 4291, 2.5.5.2), since a header has one family.
    pub fn new(source: SocketAddr, destination: SocketAddr) -> Addresses {
        let (source, destination) = (canonical(source), canonical(destination));
        if source.is_ipv4() == destination.is_ipv4() {
            return Addresses { source, destination };
        }
        Addresses {
            source: mapped(source),
            destination: mapped(destination),
        }
    }

    /// The source address, with IPv4-mapped addresses converted to IPv4.
    pub fn source(&self) -> SocketAddr {
        canonical(self.source)
    }

    /// The destination address.
    pub fn destination(&self) -> SocketAddr {
        canonical(self.destination)
    }
}

/// A header that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The protocol version.
    pub version: Version,
    /// The original addresses. `None` for `LOCAL` (such as a health check), `UNKNOWN`, `UNSPEC` and Unix sockets, where
    /// the connection's own addresses apply.
    pub addresses: Option<Addresses>,
    /// The header's TLVs.
    pub tlvs: Tlvs,
}

/// The result of parsing a connection's first bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// More bytes are needed.
    Partial,
    /// There is no header.
    Absent(Instead),
    /// A complete header and its length.
    Whole(Header, usize),
}

/// The kind of data that arrived instead of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instead {
    /// A TLS handshake.
    Tls,
    /// Something else.
    Other,
}

/// Why a header is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHeader {
    /// The header exceeds the size limit.
    #[error("the header is at least {length} bytes long; the limit is {bound}")]
    TooLong {
        /// Its length, as far as it is known.
        length: usize,
        /// The bound.
        bound: usize,
    },
    /// Version 1: the line violates section 2.1.
    #[error("invalid PROXY protocol v1 header")]
    Line,
    /// Version 2: another version, command, family or transport than section 2.2 has.
    #[error("invalid PROXY protocol v2 header: unexpected value {found:#04x} at byte {place}")]
    Unknown {
        /// Which byte, counted from 0.
        place: usize,
        /// The byte's value.
        found: u8,
    },
    /// Version 2: the length does not hold the addresses.
    #[error("the header is too short for its addresses")]
    NoAddresses,
    /// Version 2: TLVs that do not fill the rest exactly.
    #[error("a TLV is truncated or extends past the end of the header")]
    Tlv,
    /// Version 2: the checksum (section 2.2.3) is wrong.
    #[error("CRC32C mismatch in the header")]
    Checksum,
    /// Version 2: a datagram's header before a connection, or the other way round.
    #[error("the header's transport protocol does not match the listener's")]
    Transport,
}

/// Parses a possibly incomplete header of at most `bound` bytes.
///
/// # Errors
/// The header is malformed or too long.
pub fn parse(bytes: &[u8], transport: Transport, bound: usize) -> Result<Parsed, BadHeader> {
    if v2::begins(bytes) {
        return v2::parse(bytes, transport, bound);
    }
    if v1::begins(bytes) && transport == Transport::Stream {
        return v1::parse(bytes, bound);
    }
    let instead = match bytes {
        // A record of type handshake (RFC 8446, 5.1). No more may be there yet.
        [22, ..] => Instead::Tls,
        _ => Instead::Other,
    };
    Ok(Parsed::Absent(instead))
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn mapped(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests;
