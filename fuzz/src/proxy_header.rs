//! PROXY headers, versions 1 and 2, before a connection and in a datagram.

use guideway_dataplane::core::proxy_protocol::{
    self, Header, HeaderReader, Message, Parsed, Reading, Tlvs, Transport, Version, tlv,
};

/// As a listener takes them unless its policy says otherwise.
const BOUND: usize = 1024;
/// Longer than what any header of [`BOUND`] bytes becomes when it is written.
const ROOM: usize = 2 * BOUND;

/// However the bytes are cut into pieces, they say the same; what comes after a header, or instead of one, is kept to the
/// byte; and a header that is passed on says there what it said here.
pub(crate) fn enter(bytes: &[u8]) {
    let whole = read(bytes, bytes.len().max(1));
    for piece in [1, 7, 100] {
        assert_eq!(read(bytes, piece), whole, "in pieces of {piece} bytes");
    }
    if let End::Whole(header, _) = &whole {
        pass_on(header, Transport::Stream);
    }
    if let Ok(Parsed::Whole(header, length)) = proxy_protocol::parse(bytes, Transport::Datagram, BOUND) {
        assert!(length <= bytes.len().min(BOUND), "a header of {length} bytes");
        pass_on(&header, Transport::Datagram);
    }
}

/// What the bytes of a connection come to.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// A header, and how many bytes are its own.
    Whole(Header, usize),
    Absent,
    Refused,
    Unfinished,
}

fn read(bytes: &[u8], piece: usize) -> End {
    let mut reader = HeaderReader::new(BOUND);
    let mut given = 0;
    for piece in bytes.chunks(piece) {
        match reader.read(piece) {
            Ok(Reading::More) => {
                given += piece.len();
                assert_eq!(reader.held(), &bytes[..given], "the bytes of a header have changed");
                assert!(given <= BOUND, "{given} bytes are kept");
            }
            Ok(Reading::Whole(header, own)) => return End::Whole(header, given + own),
            Ok(Reading::Absent(_)) => {
                assert_eq!(reader.held(), &bytes[..given], "the first bytes have changed");
                return End::Absent;
            }
            Err(_) => return End::Refused,
        }
    }
    End::Unfinished
}

/// Writes the header as for an endpoint, and reads it there.
fn pass_on(header: &Header, transport: Transport) {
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
        let read = match proxy_protocol::parse(&bytes, transport, ROOM) {
            Ok(Parsed::Whole(read, length)) if length == bytes.len() => read,
            other => panic!("a header that was written is read as {other:?}"),
        };
        assert_eq!(read.addresses, header.addresses);
        if read.version == Version::V2 {
            assert!(said(&read.tlvs).eq(said(&header.tlvs)), "TLVs are lost or changed");
        }
    }
}

/// What concerns the client, and not the header that it stands in.
fn said(tlvs: &Tlvs) -> impl Iterator<Item = (u8, &[u8])> {
    tlvs.iter().filter(|(kind, _)| ![tlv::CRC32C, tlv::NOOP].contains(kind))
}
