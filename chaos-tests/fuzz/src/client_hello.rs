//! The TLS ClientHello parser.

use guideway_dataplane::core::client_hello::{HELLO_BYTES, Hello, HelloReader};

/// The result does not depend on how the input is chunked, and the buffered bytes are preserved exactly.
pub(crate) fn check(bytes: &[u8]) {
    let whole = read(bytes, bytes.len().max(1));
    for chunk in [1, 5, 1000] {
        assert_eq!(read(bytes, chunk), whole, "in chunks of {chunk} bytes");
    }
    let name = Hello::parse_leniently(bytes).and_then(|hello| hello.name);
    let is_printable = name
        .as_ref()
        .is_none_or(|name| name.bytes().all(|byte| byte.is_ascii_graphic()));
    assert!(is_printable, "{name:?} would go into logs");
}

/// The parser's result at the end of the input.
#[derive(Debug, PartialEq, Eq)]
enum ParseResult {
    Complete(Hello),
    Refused,
    Incomplete,
}

fn read(bytes: &[u8], chunk: usize) -> ParseResult {
    let mut reader = HelloReader::default();
    let mut consumed = 0;
    for chunk in bytes.chunks(chunk) {
        // Like the relay, never feed more than the buffer has room for.
        for chunk in chunk.chunks(reader.room().max(1)) {
            consumed += chunk.len();
            match reader.read(chunk) {
                Ok(None) => {
                    assert!(reader.taken() <= HELLO_BYTES, "{} bytes are kept", reader.taken());
                }
                Ok(Some(preread)) => {
                    assert_eq!(
                        preread.bytes,
                        bytes[..consumed],
                        "the bytes for the endpoint have changed"
                    );
                    return ParseResult::Complete(preread.hello);
                }
                Err(_) => return ParseResult::Refused,
            }
        }
    }
    ParseResult::Incomplete
}
