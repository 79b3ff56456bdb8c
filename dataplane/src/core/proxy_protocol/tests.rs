use std::net::{Ipv4Addr, Ipv6Addr};

use proptest::prelude::*;

use super::*;

const BOUND: usize = 1024;

fn addresses(source: &str, destination: &str) -> Addresses {
    Addresses::new(
        source.parse().expect("an address"),
        destination.parse().expect("an address"),
    )
}

fn whole(bytes: &[u8], transport: Transport) -> (Header, usize) {
    match parse(bytes, transport, BOUND) {
        Ok(Parsed::Whole(header, length)) => (header, length),
        other => panic!("{other:?} of {bytes:02x?}"),
    }
}

/// A header of version 2 put together by hand.
fn binary(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).expect("short").to_be_bytes();
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[command, family], &length[..], body].concat()
}

/// Addresses of version 2: 192.0.2.1:1000 to 198.51.100.2:443.
const INET: [u8; 12] = [192, 0, 2, 1, 198, 51, 100, 2, 0x03, 0xe8, 0x01, 0xbb];

#[test]
fn valid_v1_headers_parse() {
    for (line, expected) in [
        (
            "PROXY TCP4 255.255.255.255 255.255.255.255 65535 65535\r\n",
            Some(addresses("255.255.255.255:65535", "255.255.255.255:65535")),
        ),
        (
            "PROXY TCP6 2001:db8::1 2001:db8::2 0 443\r\n",
            Some(addresses("[2001:db8::1]:0", "[2001:db8::2]:443")),
        ),
        (
            "PROXY TCP6 ::ffff:192.0.2.1 ::ffff:192.0.2.2 1 2\r\n",
            Some(addresses("192.0.2.1:1", "192.0.2.2:2")),
        ),
        ("PROXY UNKNOWN\r\n", None),
        ("PROXY UNKNOWN ffff:f...f:ffff ffff:f...f:ffff 65535 65535\r\n", None),
    ] {
        let (header, length) = whole(&[line.as_bytes(), b"GET"].concat(), Transport::Stream);
        assert_eq!((header.addresses, length), (expected, line.len()), "{line}");
        assert_eq!(header.version, Version::V1);
    }
}

#[test]
fn invalid_v1_headers_are_rejected() {
    let long = format!("PROXY UNKNOWN {}\r\n", "x".repeat(107));
    for line in [
        "PROXY TCP4 192.0.2.1 192.0.2.2 1\r\n",
        "PROXY TCP4 192.0.2.1 192.0.2.2 1 2 3\r\n",
        "PROXY TCP4 192.0.2.1  192.0.2.2 1 2\r\n",
        "PROXY TCP4 192.0.2.01 192.0.2.2 1 2\r\n",
        "PROXY TCP4 192.0.2.1 192.0.2.2 01 2\r\n",
        "PROXY TCP4 192.0.2.1 192.0.2.2 +1 2\r\n",
        "PROXY TCP4 192.0.2.1 192.0.2.2 65536 2\r\n",
        "PROXY TCP4 2001:db8::1 2001:db8::2 1 2\r\n",
        "PROXY TCP6 192.0.2.1 192.0.2.2 1 2\r\n",
        "PROXY UDP4 192.0.2.1 192.0.2.2 1 2\r\n",
        "PROXY \r\n",
        "PROXY UNKNOWN\n",
        "PROXY UNKNOWN\rX",
        "PROXY UNKNOWN a\nb\r\n",
        "PROXY UNKNOWN a\rb\r\n",
        long.as_str(),
    ] {
        let refused = parse(line.as_bytes(), Transport::Stream, BOUND);
        assert!(refused.is_err(), "{refused:?} of {line:?}");
    }
}

#[test]
fn missing_header_is_classified() {
    for (bytes, instead) in [
        (&b"GET / HTTP/1.1\r\n"[..], Instead::Other),
        (b"\r\n\r\n\0\r\nQUIX", Instead::Other),
        (b"\x16\x03\x01\x02\x00\x01", Instead::Tls),
        (b"\x16", Instead::Tls),
    ] {
        let absent = Ok(Parsed::Absent(instead));
        assert_eq!(parse(bytes, Transport::Stream, BOUND), absent, "{bytes:02x?}");
    }
    // Version 1 is not valid in datagrams.
    let line = b"PROXY UNKNOWN\r\n";
    assert_eq!(
        parse(line, Transport::Datagram, BOUND),
        Ok(Parsed::Absent(Instead::Other))
    );
}

#[test]
fn local_header_has_no_addresses() {
    for header in [
        binary(0x20, 0x00, &[]),
        binary(0x20, 0x11, &INET),
        // The address block of `LOCAL` is ignored.
        binary(0x20, 0xff, &[1, 2, 3]),
        binary(0x21, 0x00, &[]),
        binary(0x21, 0x31, &[0; 216]),
    ] {
        let (read, length) = whole(&header, Transport::Stream);
        assert_eq!((read.addresses, length), (None, header.len()), "{header:02x?}");
    }
}

#[test]
fn invalid_v2_headers_are_rejected() {
    let with = |rest: &[u8]| binary(0x21, 0x11, &[&INET, rest].concat());
    let unknown = |place, found| BadHeader::Unknown { place, found };
    let cases = [
        (binary(0x11, 0x11, &INET), unknown(12, 0x11)),
        (binary(0x22, 0x11, &INET), unknown(12, 0x22)),
        (binary(0x21, 0x41, &INET), unknown(13, 0x41)),
        (binary(0x21, 0x13, &INET), unknown(13, 0x13)),
        (binary(0x21, 0x10, &INET), unknown(13, 0x10)),
        (binary(0x21, 0x12, &INET), BadHeader::Transport),
        (binary(0x21, 0x11, &INET[..11]), BadHeader::NoAddresses),
        (binary(0x21, 0x21, &[0; 35]), BadHeader::NoAddresses),
        (binary(0x21, 0x31, &[0; 215]), BadHeader::NoAddresses),
        (with(&[4]), BadHeader::Tlv),
        (with(&[4, 0, 2, 0]), BadHeader::Tlv),
        (with(&[4, 0, 0, 9]), BadHeader::Tlv),
        (with(&[tlv::CRC32C, 0, 3, 0, 0, 0]), BadHeader::Tlv),
        (with(&[tlv::CRC32C, 0, 4, 0, 0, 0, 0]), BadHeader::Checksum),
        (
            with(&[&[tlv::UNIQUE_ID, 0, 129][..], &[b'x'; 129]].concat()),
            BadHeader::Tlv,
        ),
        (
            with(&[&[4, 0x10, 0][..], &[0; 4096]].concat()),
            BadHeader::TooLong {
                length: 16 + 12 + 3 + 4096,
                bound: BOUND,
            },
        ),
    ];
    for (header, expected) in cases {
        let found = parse(&header, Transport::Stream, BOUND);
        assert_eq!(found, Err(expected), "{header:02x?}");
    }
    // A bad length or version is rejected without waiting for the rest.
    let mut long = binary(0x21, 0x11, &INET);
    long[14] = 0xff;
    assert!(parse(&long[..16], Transport::Stream, BOUND).is_err());
    assert!(parse(&binary(0x31, 0, &[])[..13], Transport::Stream, BOUND).is_err());
}

#[test]
fn mixed_address_families_round_trip() {
    let mixed = addresses("192.0.2.1:1", "[2001:db8::2]:2");
    for version in [Version::V1, Version::V2] {
        let mut bytes = Vec::new();
        encode(version, &message(mixed, Transport::Stream), &mut bytes);
        let (header, _) = whole(&bytes, Transport::Stream);
        let read = header.addresses.expect("addresses");
        assert_eq!(read.source(), mixed.source());
        assert_eq!(read.destination(), mixed.destination());
    }
}

#[test]
fn ssl_tlv_describes_client_tls() {
    let certificate = ClientCertificate {
        common_name: Some("alice"),
        der: &[0x30, 0x00],
    };
    let secured = Secured {
        version: "TLSv1.3",
        certificate: Some(certificate),
    };
    let mut message = message(addresses("192.0.2.1:1", "192.0.2.2:2"), Transport::Stream);
    message.secured = Some(secured);
    let mut bytes = Vec::new();
    encode(Version::V2, &message, &mut bytes);
    let (header, _) = whole(&bytes, Transport::Stream);
    let expected = [
        &[0x07, 0, 0, 0, 0][..],
        b"\x21\x00\x07TLSv1.3",
        b"\x22\x00\x05alice",
        b"\x28\x00\x02\x30\x00",
    ];
    assert_eq!(header.tlvs.get(tlv::SSL), Some(expected.concat().as_slice()));
    message.secured = Some(Secured {
        certificate: None,
        ..secured
    });
    let mut bytes = Vec::new();
    encode(Version::V2, &message, &mut bytes);
    let (header, _) = whole(&bytes, Transport::Stream);
    let expected = [&[0x01, 0, 0, 0, 1][..], b"\x21\x00\x07TLSv1.3"];
    assert_eq!(header.tlvs.get(tlv::SSL), Some(expected.concat().as_slice()));
}

fn message(addresses: Addresses, transport: Transport) -> Message<'static> {
    Message {
        addresses,
        transport,
        authority: Some("db.example"),
        protocol: Some("postgresql"),
        unique_id: "1-2a-t0-1-1",
        secured: None,
        passed_on: None,
        checked: false,
    }
}

fn any_address() -> impl Strategy<Value = SocketAddr> {
    let v4 = any::<[u8; 4]>().prop_map(|octets| IpAddr::from(Ipv4Addr::from(octets)));
    let v6 = any::<[u8; 16]>().prop_map(|octets| IpAddr::from(Ipv6Addr::from(octets)));
    (prop_oneof![v4, v6], any::<u16>()).prop_map(|(ip, port)| SocketAddr::new(ip, port))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// A header round-trips however it is split, and the payload is preserved.
    #[test]
    fn headers_round_trip(
        source in any_address(),
        destination in any_address(),
        first in any::<bool>(),
        checked in any::<bool>(),
        authority in proptest::option::of("[a-z.]{1,60}"),
        protocol in proptest::option::of("[a-z0-9/]{1,12}"),
        id in "[a-z0-9-]{0,140}",
        rest in proptest::collection::vec(any::<u8>(), 0..40),
        pieces in proptest::collection::vec(1usize..9, 1..400),
    ) {
        let version = if first { Version::V1 } else { Version::V2 };
        let written = Message {
            addresses: Addresses::new(source, destination),
            authority: authority.as_deref(),
            protocol: protocol.as_deref(),
            unique_id: &id,
            checked,
            ..message(Addresses::new(source, destination), Transport::Stream)
        };
        let mut bytes = Vec::new();
        encode(version, &written, &mut bytes);
        let length = bytes.len();
        bytes.extend_from_slice(&rest);
        let mut reader = HeaderReader::new(BOUND);
        let mut pieces = pieces.into_iter().chain(std::iter::repeat(64));
        let mut taken = 0;
        let header = loop {
            let end = (taken + pieces.next().unwrap_or(1)).min(bytes.len());
            let piece = &bytes[taken..end];
            match reader.read(piece) {
                Ok(Reading::More) => {
                    prop_assert!(end < length, "asks for more than the header");
                    taken = end;
                }
                Ok(Reading::Whole(header, used)) => {
                    prop_assert_eq!(taken + used, length);
                    break header;
                }
                other => prop_assert!(false, "{:?}", other),
            }
        };
        let read = header.addresses.expect("addresses");
        prop_assert_eq!(read.source(), canonical(source));
        prop_assert_eq!(read.destination(), canonical(destination));
        if version == Version::V2 {
            prop_assert_eq!(header.tlvs.text(tlv::AUTHORITY), authority.as_deref());
            prop_assert_eq!(header.tlvs.text(tlv::ALPN), protocol.as_deref());
            let id = Some(&id[..id.len().min(128)]).filter(|id| !id.is_empty());
            prop_assert_eq!(header.tlvs.text(tlv::UNIQUE_ID), id);
            prop_assert_eq!(header.tlvs.get(tlv::CRC32C).is_some(), checked);
        }
    }

    /// No single-bit error yields a header with addresses and a valid checksum.
    #[test]
    fn flipped_bit_is_noticed(source in any_address(), bit in 0usize..8 * 200) {
        let checked = Message {
            checked: true,
            ..message(Addresses::new(source, source), Transport::Stream)
        };
        let mut bytes = Vec::new();
        encode(Version::V2, &checked, &mut bytes);
        let bit = bit % (8 * bytes.len());
        bytes[bit / 8] ^= 1 << (bit % 8);
        let names = match parse(&bytes, Transport::Stream, BOUND) {
            Ok(Parsed::Whole(header, _)) => header.addresses.is_some() && header.tlvs.get(tlv::CRC32C).is_some(),
            Ok(Parsed::Partial | Parsed::Absent(_)) | Err(_) => false,
        };
        prop_assert!(!names);
    }

    /// Any input stays within the bound, and parses the same however it is split.
    #[test]
    fn parsing_is_independent_of_splits(
        version in 0u8..3,
        mut bytes in proptest::collection::vec(any::<u8>(), 0..400),
        cut in any::<proptest::sample::Index>(),
    ) {
        let prefix: &[u8] = match version {
            0 => b"PROXY TCP4 ",
            1 => b"\r\n\r\n\0\r\nQUIT\n\x21",
            _ => b"",
        };
        bytes.splice(0..0, prefix.iter().copied());
        let at_once = HeaderReader::new(200).read(&bytes);
        let (one, other) = bytes.split_at(cut.index(bytes.len() + 1));
        let mut reader = HeaderReader::new(200);
        let mut in_two = reader.read(one);
        let mut before = 0;
        if in_two == Ok(Reading::More) {
            before = one.len();
            in_two = reader.read(other);
            prop_assert!(reader.held().len() <= 201);
        }
        let total = |reading: Result<Reading, BadHeader>, before| match reading {
            Ok(Reading::Whole(header, used)) => Ok(Reading::Whole(header, used + before)),
            Err(BadHeader::TooLong { bound, .. }) => Err(BadHeader::TooLong { length: 0, bound }),
            other => other,
        };
        prop_assert_eq!(total(at_once, 0), total(in_two, before));
    }
}
