//! Send/expect presets for well-known protocols. They verify that a server responds, without credentials.

use crate::probe::Exchange;

/// `StartupMessage` of the user `guideway` for the database `postgres` (PostgreSQL documentation, "Message Formats"). A
/// healthy server requests a password, accepts the user, denies access (class 28), or reports an unknown database
/// (3D000, or 08P01 from PgBouncer). A server that is starting, stopping or full returns another error.
pub(super) fn postgresql() -> Vec<Exchange> {
    let start = b"\0\0\0\x29\0\x03\0\0user\0guideway\0database\0postgres\0\0";
    vec![step(start, &[b"R\0\0\0", b"\0C28", b"\0C3D000", b"\0C08P01"])]
}

/// An inline command (Redis documentation, "Redis serialization protocol").
pub(super) fn redis() -> Vec<Exchange> {
    vec![step(b"PING\r\n", &[b"+PONG", b"-NOAUTH", b"-NOPERM"])]
}

/// `CONNECT` with a clean session, an empty client identifier and keep-alive 60 s (MQTT 3.1.1, 3.1). Any `CONNACK`
/// passes except return code 3, "server unavailable" (3.2.2.3).
pub(super) fn mqtt() -> Vec<Exchange> {
    let connect = [16, 12, 0, 4, b'M', b'Q', b'T', b'T', 4, 2, 0, 60, 0, 0];
    let answers = [0, 1, 2, 4, 5].map(|code| [32, 2, 0, code]);
    vec![step(&connect, &answers.each_ref().map(<[u8; 4]>::as_slice))]
}

/// The greeting may have several lines, of which the last has a space after its code (RFC 5321, 4.2.1).
pub(super) fn smtp() -> Vec<Exchange> {
    vec![step(b"", &[b"220 "]), step(b"QUIT\r\n", &[b"221 "])]
}

fn step(send: &[u8], expect: &[&[u8]]) -> Exchange {
    Exchange {
        send: send.to_vec(),
        expect: expect.iter().map(|bytes| bytes.to_vec()).collect(),
    }
}
