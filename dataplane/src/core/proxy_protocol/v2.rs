//! Version 2: binary (section 2.2).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::checksum::crc32c;
use super::{Addresses, BadHeader, Header, Parsed, Tlvs, Transport, Version, tlv};

const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// Signature, version and command, family and transport, length.
pub(super) const FIXED: usize = 16;

const VERSION: u8 = 0x20;
const LOCAL: u8 = 0;
const PROXY: u8 = 1;

const UNSPECIFIED: u8 = 0x00;
const INET: u8 = 0x10;
const INET6: u8 = 0x20;
const UNIX: u8 = 0x30;
const STREAM: u8 = 1;
const DATAGRAM: u8 = 2;

/// Two Unix socket paths.
const UNIX_BYTES: usize = 216;

/// Whether bytes are, or can become, the beginning of such a header. The signature was chosen so that no other protocol
/// begins with it.
pub(super) fn begins(bytes: &[u8]) -> bool {
    let known = bytes.len().min(SIGNATURE.len());
    bytes[..known] == SIGNATURE[..known]
}

pub(super) fn parse(bytes: &[u8], transport: Transport, bound: usize) -> Result<Parsed, BadHeader> {
    let Some((fixed, _)) = bytes.split_first_chunk::<FIXED>() else {
        // Reject a bad version or command early.
        if let Some(found) = bytes.get(12) {
            command(*found)?;
        }
        return Ok(Parsed::Partial);
    };
    let [.., version_and_command, family_and_transport, high, low] = *fixed;
    let command = command(version_and_command)?;
    let length = FIXED + usize::from(u16::from_be_bytes([high, low]));
    if length > bound {
        return Err(BadHeader::TooLong { length, bound });
    }
    let Some(whole) = bytes.get(..length) else {
        return Ok(Parsed::Partial);
    };
    let body = &whole[FIXED..];
    // The address block of `LOCAL` is ignored.
    let (addresses, tlvs) = match command {
        LOCAL => (None, Tlvs::default()),
        _ => proxied(family_and_transport, body, transport)?,
    };
    if let Some(said) = tlvs.get(tlv::CRC32C)
        && said != checksum(whole, tlvs.length()).to_be_bytes()
    {
        return Err(BadHeader::Checksum);
    }
    let header = Header {
        version: Version::V2,
        addresses,
        tlvs,
    };
    Ok(Parsed::Whole(header, length))
}

fn command(byte: u8) -> Result<u8, BadHeader> {
    match (byte & 0xf0, byte & 0x0f) {
        (VERSION, command @ (LOCAL | PROXY)) => Ok(command),
        _ => Err(BadHeader::Unknown { place: 12, found: byte }),
    }
}

fn proxied(byte: u8, body: &[u8], transport: Transport) -> Result<(Option<Addresses>, Tlvs), BadHeader> {
    let unknown = BadHeader::Unknown { place: 13, found: byte };
    if byte == UNSPECIFIED {
        return Ok((None, Tlvs::default()));
    }
    let said = match byte & 0x0f {
        STREAM => Transport::Stream,
        DATAGRAM => Transport::Datagram,
        _ => return Err(unknown),
    };
    let (addresses, rest) = match byte & 0xf0 {
        INET => inet(body).ok_or(BadHeader::NoAddresses)?,
        INET6 => inet6(body).ok_or(BadHeader::NoAddresses)?,
        UNIX => {
            let rest = body.get(UNIX_BYTES..).ok_or(BadHeader::NoAddresses)?;
            return Ok((None, Tlvs::read(rest)?));
        }
        _ => return Err(unknown),
    };
    if said != transport {
        return Err(BadHeader::Transport);
    }
    Ok((Some(addresses), Tlvs::read(rest)?))
}

fn inet(body: &[u8]) -> Option<(Addresses, &[u8])> {
    let (source, rest) = body.split_first_chunk::<4>()?;
    let (destination, rest) = rest.split_first_chunk::<4>()?;
    let ips = (Ipv4Addr::from(*source).into(), Ipv4Addr::from(*destination).into());
    with_ports(ips, rest)
}

fn inet6(body: &[u8]) -> Option<(Addresses, &[u8])> {
    let (source, rest) = body.split_first_chunk::<16>()?;
    let (destination, rest) = rest.split_first_chunk::<16>()?;
    let ips = (Ipv6Addr::from(*source).into(), Ipv6Addr::from(*destination).into());
    with_ports(ips, rest)
}

fn with_ports((source, destination): (IpAddr, IpAddr), rest: &[u8]) -> Option<(Addresses, &[u8])> {
    let (ports, rest) = rest.split_first_chunk::<4>()?;
    let [source_high, source_low, destination_high, destination_low] = *ports;
    let source = SocketAddr::new(source, u16::from_be_bytes([source_high, source_low]));
    let destination = SocketAddr::new(destination, u16::from_be_bytes([destination_high, destination_low]));
    Some((Addresses::new(source, destination), rest))
}

/// The checksum of a header whose last `tlvs` bytes are TLVs: that of its own value counts as zero.
fn checksum(whole: &[u8], tlvs: usize) -> u32 {
    let mut place = whole.len() - tlvs;
    while let Some([kind, high, low, ..]) = whole.get(place..) {
        let value = place + 3;
        if *kind == tlv::CRC32C {
            let after = (value + 4).min(whole.len());
            return crc32c(&[&whole[..value], &[0; 4], &whole[after..]]);
        }
        place = value + usize::from(u16::from_be_bytes([*high, *low]));
    }
    crc32c(&[whole])
}

/// Appends a header; `tlvs` are written by the caller's function, and have their checksum if `checked`.
pub(super) fn write(
    (addresses, transport): (&Addresses, Transport),
    checked: bool,
    tlvs: impl FnOnce(&mut Vec<u8>),
    bytes: &mut Vec<u8>,
) {
    let start = bytes.len();
    let kind = match transport {
        Transport::Stream => STREAM,
        Transport::Datagram => DATAGRAM,
    };
    bytes.extend_from_slice(SIGNATURE);
    bytes.push(VERSION | PROXY);
    let Addresses { source, destination } = addresses;
    bytes.push(kind | if source.is_ipv4() { INET } else { INET6 });
    bytes.extend_from_slice(&[0; 2]);
    for address in [source, destination] {
        match address.ip() {
            IpAddr::V4(ip) => bytes.extend_from_slice(&ip.octets()),
            IpAddr::V6(ip) => bytes.extend_from_slice(&ip.octets()),
        }
    }
    bytes.extend_from_slice(&source.port().to_be_bytes());
    bytes.extend_from_slice(&destination.port().to_be_bytes());
    let first = bytes.len();
    tlvs(bytes);
    if checked {
        tlv::write(tlv::CRC32C, &[0; 4], bytes);
    }
    // Omit the TLVs if they overflow the length field; the header stays valid.
    let length = u16::try_from(bytes.len() - start - FIXED).unwrap_or_else(|_| {
        bytes.truncate(first);
        u16::try_from(first - start - FIXED).unwrap_or_default()
    });
    bytes[start + 14..start + FIXED].copy_from_slice(&length.to_be_bytes());
    if checked && bytes.len() > first {
        let sum = checksum(&bytes[start..], bytes.len() - first).to_be_bytes();
        let place = bytes.len() - sum.len();
        bytes[place..].copy_from_slice(&sum);
    }
}
