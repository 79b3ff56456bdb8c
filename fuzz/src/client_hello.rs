//! What a client of a TLS port says first.

use guideway_dataplane::core::client_hello::{HELLO_BYTES, Hello, HelloReader};

/// However the bytes are cut into pieces, they say the same; and what a hello was read from is kept to the byte.
pub(crate) fn enter(bytes: &[u8]) {
    let whole = read(bytes, bytes.len().max(1));
    for piece in [1, 5, 1000] {
        assert_eq!(read(bytes, piece), whole, "in pieces of {piece} bytes");
    }
    let name = Hello::parse_leniently(bytes).and_then(|hello| hello.name);
    let is_printable = name
        .as_ref()
        .is_none_or(|name| name.bytes().all(|byte| byte.is_ascii_graphic()));
    assert!(is_printable, "{name:?} would go into logs");
}

/// How the bytes end: with what is asked for, refused, or still unfinished.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Asked(Hello),
    Refused,
    Unfinished,
}

fn read(bytes: &[u8], piece: usize) -> End {
    let mut reader = HelloReader::default();
    let mut given = 0;
    for piece in bytes.chunks(piece) {
        // As the relay does: no more than there is room for.
        for piece in piece.chunks(reader.room().max(1)) {
            given += piece.len();
            match reader.read(piece) {
                Ok(None) => {
                    assert!(reader.taken() <= HELLO_BYTES, "{} bytes are kept", reader.taken());
                }
                Ok(Some(greeting)) => {
                    assert_eq!(
                        greeting.bytes,
                        bytes[..given],
                        "the bytes for the endpoint have changed"
                    );
                    return End::Asked(greeting.hello);
                }
                Err(_) => return End::Refused,
            }
        }
    }
    End::Unfinished
}
