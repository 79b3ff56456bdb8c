//! An incremental ClientHello parser.
//!
//! It uses rustls, which parses each byte once however the input is split. The raw bytes are also kept, for
//! passthrough.
//!
//! rustls refuses a ClientHello that it could not answer: one without `signature_algorithms` (TLS 1.1 and older), or
//! with a server name that is no DNS name. For Passthrough routes [`Hello::parse_leniently`] then looks for the name
//! alone. It is much cheaper, so it also goes first when a ClientHello arrives whole.

mod lenient;

use std::fmt;
use std::sync::Arc;

use rustls::server::{Accepted, AcceptedAlert, Acceptor, ClientHello};
use rustls::{CipherSuite, Error, PeerIncompatible};

use crate::core::close_reason::CloseReason;

/// Bytes that a client may send before its ClientHello is complete, record headers included. A longer one is refused.
pub const HELLO_BYTES: usize = 64 << 10;
/// Bytes of the offered protocol names that are kept for the access log; what is over is cut off.
const PROTOCOL_BYTES: usize = 255;

/// The ClientHello fields used for routing and logging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The server's name (SNI), lower case.
    pub name: Option<Arc<str>>,
    /// The application protocols (ALPN) that it offers, separated by commas.
    pub protocols: Option<Arc<str>>,
    /// The highest version with an offered cipher suite, or the negotiated version after TLS termination.
    pub version: Version,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// TLS 1.2 (RFC 5246).
    Tls12,
    /// TLS 1.3 (RFC 8446).
    Tls13,
    /// TLS 1.1 (RFC 4346); only passed through.
    Tls11,
    /// TLS 1.0 (RFC 2246) or SSL 3; only passed through.
    Tls10,
    /// No TLS: the name is the `Host` of an HTTP request.
    None,
}

impl Version {
    /// The value in the access log.
    pub const fn as_str(self) -> Option<&'static str> {
        match self {
            Version::Tls12 => Some("1.2"),
            Version::Tls13 => Some("1.3"),
            Version::Tls11 => Some("1.1"),
            Version::Tls10 => Some("1.0"),
            Version::None => None,
        }
    }
}

/// A complete ClientHello.
pub struct ParsedHello {
    /// The parsed fields.
    pub hello: Hello,
    /// The rustls state, for terminating TLS.
    pub accepted: Accepted,
    /// Every byte that the client has sent.
    pub bytes: Vec<u8>,
    /// The number of trailing bytes that `accepted` has not consumed.
    pub unread: usize,
}

impl fmt::Debug for ParsedHello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Greeting")
            .field("hello", &self.hello)
            .field("bytes", &self.bytes.len())
            .field("unread", &self.unread)
            .finish_non_exhaustive()
    }
}

/// The input is not a ClientHello, or is too long or too old.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadHello {
    /// The close reason.
    pub reason: CloseReason,
    /// The alert to send; empty if there is none.
    pub alert: Vec<u8>,
}

/// Buffers a client's bytes until its ClientHello is complete.
#[derive(Default)]
pub struct HelloReader {
    /// Created by the first read, which a Passthrough route seldom needs.
    acceptor: Option<Box<Acceptor>>,
    bytes: Vec<u8>,
}

impl fmt::Debug for HelloReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HelloReader")
            .field("bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl HelloReader {
    /// Consumes more bytes; `None` means incomplete. Do not call again after a result or an error.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Option<ParsedHello>, BadHello> {
        let (acceptor, mut unread) = (self.acceptor.get_or_insert_default(), bytes);
        while !unread.is_empty() {
            // Fails only when the parser's buffer is full.
            let taken = acceptor.read_tls(&mut unread);
            if taken.is_err() {
                return Err(BadHello::too_long());
            }
            match acceptor.accept() {
                Ok(None) => {}
                Ok(Some(accepted)) => {
                    let unread = unread.len();
                    self.bytes.extend_from_slice(bytes);
                    return Ok(Some(ParsedHello {
                        hello: Hello::of(&accepted.client_hello()),
                        accepted,
                        bytes: std::mem::take(&mut self.bytes),
                        unread,
                    }));
                }
                Err((error, told)) => return Err(BadHello::of(&error, told)),
            }
        }
        if self.bytes.len() + bytes.len() > HELLO_BYTES {
            return Err(BadHello::too_long());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(None)
    }

    /// Every byte that the client has sent, after [`HelloReader::read`] refused `last`.
    pub fn with(&self, last: &[u8]) -> Vec<u8> {
        [&self.bytes, last].concat()
    }

    /// Keeps bytes that are part of an HTTP request instead, and returns all that it has.
    pub fn keep(&mut self, bytes: &[u8]) -> &[u8] {
        self.bytes.extend_from_slice(bytes);
        &self.bytes
    }

    /// Bytes taken so far.
    pub fn taken(&self) -> usize {
        self.bytes.len()
    }

    /// The maximum size of the next read: one byte beyond the limit, to detect overflow.
    pub fn room(&self) -> usize {
        HELLO_BYTES + 1 - self.bytes.len()
    }
}

impl BadHello {
    fn too_long() -> BadHello {
        BadHello {
            reason: CloseReason::BadHello,
            alert: Vec::new(),
        }
    }

    fn of(error: &Error, told: AcceptedAlert) -> BadHello {
        let reason = match error {
            Error::PeerIncompatible(PeerIncompatible::SignatureAlgorithmsExtensionRequired) => CloseReason::TlsTooOld,
            _ => CloseReason::BadHello,
        };
        BadHello {
            reason,
            alert: bytes_of(told),
        }
    }
}

/// Encodes an alert.
pub fn bytes_of(mut alert: AcceptedAlert) -> Vec<u8> {
    let mut bytes = Vec::new();
    // Writing to memory does not fail.
    alert.write_all(&mut bytes).ok();
    bytes
}

impl Hello {
    fn of(hello: &ClientHello<'_>) -> Hello {
        let newest = hello.cipher_suites().iter().any(|suite| is_of_tls13(*suite));
        Hello {
            name: hello.server_name().map(hostname),
            protocols: hello.alpn().map(|names| join(names).into()),
            version: if newest { Version::Tls13 } else { Version::Tls12 },
        }
    }
}

/// A server name as routes match it: in lower case, without a trailing dot.
pub(super) fn hostname(name: &str) -> Arc<str> {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase().into()
}

/// The suites of TLS 1.3 are its own, 0x13 and another byte, and a client that offers the version offers one of them
/// (RFC 8446, B.4).
fn is_of_tls13(suite: CipherSuite) -> bool {
    u16::from(suite) >> 8 == 0x13
}

fn join<'a>(names: impl Iterator<Item = &'a [u8]>) -> String {
    let mut text = String::new();
    for name in names {
        let name = String::from_utf8_lossy(name);
        if text.len() + name.len() >= PROTOCOL_BYTES {
            break;
        }
        if !text.is_empty() {
            text.push(',');
        }
        text.push_str(&name);
    }
    text
}

#[cfg(test)]
mod tests;
