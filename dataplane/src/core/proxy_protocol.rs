//! The PROXY protocol: a header before the first byte of a connection, or in a datagram, that says for whom the sender
//! speaks. Source of every rule here: haproxy's `doc/proxy-protocol.txt`, "the specification" below, with its sections.
//!
//! Reading and writing are functions of bytes. [`HeaderReader`] takes the bytes of a connection in pieces of any size and
//! gives back the header and what came after it.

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

/// Which form a header has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// A line of text (section 2.1); for TCP only.
    V1,
    /// Binary, with room for TLVs (section 2.2).
    V2,
}

/// What is carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// TCP.
    Stream,
    /// UDP.
    Datagram,
}

/// The two ends of the connection that a header speaks of, both of one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    source: SocketAddr,
    destination: SocketAddr,
}

impl Addresses {
    /// Who dialled, and what it dialled. If only one of them is IPv4 it becomes the IPv6 address that stands for it (RFC
    /// 4291, 2.5.5.2), since a header has one family.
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

    /// Who dialled; an IPv4-mapped address is IPv4.
    pub fn source(&self) -> SocketAddr {
        canonical(self.source)
    }

    /// What it dialled.
    pub fn destination(&self) -> SocketAddr {
        canonical(self.destination)
    }
}

/// A header that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Its form.
    pub version: Version,
    /// For whom the sender speaks; `None` where it speaks for itself (`LOCAL`, such as a health check), or does not say
    /// (`UNKNOWN`, `UNSPEC`, a socket of the sender's machine): the connection's own addresses count then.
    pub addresses: Option<Addresses>,
    /// What else it says.
    pub tlvs: Tlvs,
}

/// What becomes of bytes that begin a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// They can still become a header.
    Partial,
    /// They begin no header.
    Absent(Instead),
    /// A header of this many bytes; what follows is not its own.
    Whole(Header, usize),
}

/// What is there instead of a header.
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
    /// Longer than it may be.
    #[error("the header is at least {length} bytes long; the limit is {bound}")]
    TooLong {
        /// Its length, as far as it is known.
        length: usize,
        /// The bound.
        bound: usize,
    },
    /// Version 1: not a line as section 2.1 has it.
    #[error("invalid PROXY protocol v1 header")]
    Line,
    /// Version 2: another version, command, family or transport than section 2.2 has.
    #[error("invalid PROXY protocol v2 header: unexpected value {found:#04x} at byte {place}")]
    Unknown {
        /// Which byte, counted from 0.
        place: usize,
        /// What it is.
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

/// Reads what is there of a header of at most `bound` bytes.
///
/// # Errors
/// What is there begins as a header does, and is none.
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
