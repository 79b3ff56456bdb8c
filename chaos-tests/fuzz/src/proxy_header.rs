//! PROXY headers, versions 1 and 2, before a connection and in a datagram.

use guideway_dataplane::core::proxy_protocol::{
    self, Header, HeaderReader, Message, Parsed, Reading, Tlvs, Transport, Version, tlv,
};

/// The default maximum header size.
const MAX_HEADER_BYTES: usize = 1024;
/// Large enough for any re-encoded header of [`MAX_HEADER_BYTES`] bytes.
const MAX_ENCODED_BYTES: usize = 2 * MAX_HEADER_BYTES;

/// The result does not depend on chunking, payload bytes are preserved exactly, and a parsed header round-trips.
pub(crate) fn check(bytes: &[u8]) {
    let whole = read(bytes, bytes.len().max(1));
    for chunk in [1, 7, 100] {
        assert_eq!(read(bytes, chunk), whole, "in chunks of {chunk} bytes");
    }
    if let ParseResult::Whole(header, _) = &whole {
        check_round_trip(header, Transport::Stream);
    }
    if let Ok(Parsed::Whole(header, length)) = proxy_protocol::parse(bytes, Transport::Datagram, MAX_HEADER_BYTES) {
        assert!(
            length <= bytes.len().min(MAX_HEADER_BYTES),
            "a header of {length} bytes"
        );
        check_round_trip(&header, Transport::Datagram);
    }
}

/// The parser's result at the end of the input.
#[derive(Debug, PartialEq, Eq)]
enum ParseResult {
    /// A header and its length.
    Whole(Header, usize),
    Absent,
    Refused,
    Incomplete,
}

fn read(bytes: &[u8], chunk: usize) -> ParseResult {
    let mut reader = HeaderReader::new(MAX_HEADER_BYTES);
    let mut consumed = 0;
    for chunk in bytes.chunks(chunk) {
        match reader.read(chunk) {
            Ok(Reading::More) => {
                consumed += chunk.len();
                assert_eq!(reader.held(), &bytes[..consumed], "the bytes of a header have changed");
                assert!(consumed <= MAX_HEADER_BYTES, "{consumed} bytes are kept");
            }
            Ok(Reading::Whole(header, own)) => return ParseResult::Whole(header, consumed + own),
            Ok(Reading::Absent(_)) => {
                assert_eq!(reader.held(), &bytes[..consumed], "the first bytes have changed");
                return ParseResult::Absent;
            }
            Err(_) => return ParseResult::Refused,
        }
    }
    ParseResult::Incomplete
}

/// Encodes the header for an endpoint, and checks that it parses back.
fn check_round_trip(header: &Header, transport: Transport) {
    let Some(addresses) = header.addresses else { return };
    let message = Message {
        addresses,
        transport,
        authority: None,
        protocol: None,
        unique_id: "",
        secured: None,
        passed_on: Some(&header.tlvs),
        checked: true,
    };
    for version in [Version::V1, Version::V2] {
        let mut bytes = Vec::new();
        proxy_protocol::encode(version, &message, &mut bytes);
        let read = match proxy_protocol::parse(&bytes, transport, MAX_ENCODED_BYTES) {
            Ok(Parsed::Whole(read, length)) if length == bytes.len() => read,
            other => panic!("a header that was written is read as {other:?}"),
        };
        assert_eq!(read.addresses, header.addresses);
        if read.version == Version::V2 {
            assert!(
                client_tlvs(&read.tlvs).eq(client_tlvs(&header.tlvs)),
                "TLVs are lost or changed"
            );
        }
    }
}

/// The TLVs that describe the client, without checksum and padding.
fn client_tlvs(tlvs: &Tlvs) -> impl Iterator<Item = (u8, &[u8])> {
    tlvs.iter().filter(|(kind, _)| ![tlv::CRC32C, tlv::NOOP].contains(kind))
}
