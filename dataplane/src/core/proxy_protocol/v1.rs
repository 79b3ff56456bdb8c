//! Version 1: a line of text (section 2.1).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{Addresses, BadHeader, Header, Parsed, Tlvs, Version};

const PREFIX: &[u8] = b"PROXY ";
/// The longest line, line feed included.
const LONGEST: usize = 107;

/// Whether bytes are, or can become, the beginning of such a line.
pub(super) fn begins(bytes: &[u8]) -> bool {
    let known = bytes.len().min(PREFIX.len());
    bytes[..known] == PREFIX[..known]
}

pub(super) fn parse(bytes: &[u8], bound: usize) -> Result<Parsed, BadHeader> {
    let bound = bound.min(LONGEST);
    let looked_at = &bytes[..bytes.len().min(bound)];
    let end = match looked_at.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
        Some(place) if looked_at[place..].starts_with(b"\r\n") => place,
        // A lone CR or LF is invalid.
        Some(place) if looked_at[place..] != *b"\r" => return Err(BadHeader::Line),
        Some(_) | None if bytes.len() >= bound => {
            return Err(BadHeader::TooLong {
                length: bytes.len(),
                bound,
            });
        }
        Some(_) | None => return Ok(Parsed::Partial),
    };
    let line = looked_at.get(PREFIX.len()..end).ok_or(BadHeader::Line)?;
    let line = std::str::from_utf8(line).map_err(|_| BadHeader::Line)?;
    let header = Header {
        version: Version::V1,
        addresses: addresses(line)?,
        tlvs: Tlvs::default(),
    };
    Ok(Parsed::Whole(header, end + 2))
}

fn addresses(line: &str) -> Result<Option<Addresses>, BadHeader> {
    let mut words = line.split(' ');
    let read = match words.next() {
        // What follows is to be ignored.
        Some("UNKNOWN") => return Ok(None),
        Some("TCP4") => |text: &str| text.parse::<Ipv4Addr>().map(IpAddr::from).ok(),
        Some("TCP6") => |text: &str| text.parse::<Ipv6Addr>().map(IpAddr::from).ok(),
        Some(_) | None => return Err(BadHeader::Line),
    };
    let mut ip = || words.next().and_then(read);
    let ips = (ip(), ip());
    let mut port = || words.next().and_then(port);
    let ports = (port(), port());
    match (ips, ports, words.next()) {
        ((Some(source), Some(destination)), (Some(source_port), Some(destination_port)), None) => {
            Ok(Some(Addresses::new(
                SocketAddr::new(source, source_port),
                SocketAddr::new(destination, destination_port),
            )))
        }
        _ => Err(BadHeader::Line),
    }
}

/// Decimal digits without a leading zero.
fn port(text: &str) -> Option<u16> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let leading = text.len() > 1 && text.starts_with('0');
    text.parse().ok().filter(|_| digits && !leading)
}

/// Appends a line.
pub(super) fn write(addresses: &Addresses, bytes: &mut Vec<u8>) {
    let Addresses { source, destination } = addresses;
    let family = if source.is_ipv4() { "TCP4" } else { "TCP6" };
    let line = format!(
        "PROXY {family} {} {} {} {}\r\n",
        source.ip(),
        destination.ip(),
        source.port(),
        destination.port()
    );
    bytes.extend_from_slice(line.as_bytes());
}
