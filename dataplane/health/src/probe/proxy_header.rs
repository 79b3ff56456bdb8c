//! The PROXY header of a probe (PROXY protocol, 2.1 and 2.2).
//!
//! It has the probe's own addresses, because servers such as Postfix refuse `UNKNOWN`.

use std::net::{IpAddr, SocketAddr};

use guideway_plan::plan::ProxyVersion;

/// The signature of version 2, and the command `PROXY`.
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21";
const STREAM: u8 = 1;
const DATAGRAM: u8 = 2;

/// The header of a TCP connection.
pub(super) fn for_stream(version: ProxyVersion, source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => {
            let (from, to) = (source.ip().to_canonical(), target.ip().to_canonical());
            let family = if to.is_ipv4() { "TCP4" } else { "TCP6" };
            format!("PROXY {family} {from} {to} {} {}\r\n", source.port(), target.port()).into_bytes()
        }
        ProxyVersion::V2 => binary(STREAM, source, target),
    }
}

/// The header of a datagram; empty with version 1, which does not support datagrams.
pub(super) fn for_datagram(version: Option<ProxyVersion>, source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    match version {
        Some(ProxyVersion::V2) => binary(DATAGRAM, source, target),
        Some(ProxyVersion::V1) | None => Vec::new(),
    }
}

fn binary(transport: u8, source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    let (family, length) = if target.ip().to_canonical().is_ipv4() {
        (0x10, 12)
    } else {
        (0x20, 36)
    };
    let mut header = [V2_START, &[family | transport, 0, length]].concat();
    for address in [source, target] {
        match address.ip().to_canonical() {
            IpAddr::V4(ip) => header.extend(ip.octets()),
            IpAddr::V6(ip) => header.extend(ip.octets()),
        }
    }
    header.extend([source, target].iter().flat_map(|address| address.port().to_be_bytes()));
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_have_both_addresses() {
        let [from, to, from6, to6] = ["10.0.0.1:258", "10.0.0.2:25", "[2001:db8::1]:258", "[2001:db8::2]:25"]
            .map(|text| text.parse::<SocketAddr>().expect("an address"));
        assert_eq!(
            for_stream(ProxyVersion::V1, from, to),
            b"PROXY TCP4 10.0.0.1 10.0.0.2 258 25\r\n"
        );
        assert_eq!(
            for_stream(ProxyVersion::V1, from6, to6),
            b"PROXY TCP6 2001:db8::1 2001:db8::2 258 25\r\n"
        );
        let datagram = for_datagram(Some(ProxyVersion::V2), from, to);
        assert_eq!(
            datagram[12..],
            [0x21, 0x12, 0, 12, 10, 0, 0, 1, 10, 0, 0, 2, 1, 2, 0, 25]
        );
        let stream = for_stream(ProxyVersion::V2, from6, to6);
        assert_eq!((&stream[12..16], stream.len()), (&[0x21, 0x21, 0, 36][..], 52));
        assert!(for_datagram(Some(ProxyVersion::V1), from, to).is_empty());
    }
}
