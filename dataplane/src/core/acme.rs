//! Recognises an ACME validation request by the first bytes of a connection (RFC 8555, section 8.3; RFC 8737).

use crate::core::client_hello::HelloReader;
use crate::core::proxy_protocol::{self, Parsed, Transport};

const PROTOCOL: &[u8] = b"acme-tls/1";
const REQUEST_LINE: &[u8] = b"GET /.well-known/acme-challenge/";
/// The first byte of a TLS handshake record.
const HANDSHAKE: u8 = 22;

/// A validation request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValidationRequest {
    /// TLS-ALPN-01, with its server name in lower case.
    TlsAlpn(String),
    /// HTTP-01, with its token.
    Http(String),
}

/// What a connection's first bytes are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Opening {
    /// More bytes are needed.
    Partial,
    /// No validation request.
    Other,
    /// A request, after a PROXY header of this length.
    Validation(ValidationRequest, usize),
}

/// Classifies the first bytes. `header_bound` is the longest PROXY header, if the client may send one.
pub fn classify(bytes: &[u8], header_bound: Option<usize>) -> Opening {
    let header = match header_bound.map(|bound| proxy_protocol::parse(bytes, Transport::Stream, bound)) {
        None | Some(Ok(Parsed::Absent(_))) => 0,
        Some(Ok(Parsed::Whole(_, length))) => length,
        Some(Ok(Parsed::Partial)) => return Opening::Partial,
        Some(Err(_)) => return Opening::Other,
    };
    let payload = bytes.get(header..).unwrap_or_default();
    if payload.first() == Some(&HANDSHAKE) {
        return match HelloReader::default().read(payload) {
            Ok(None) => Opening::Partial,
            Ok(Some(greeting)) => {
                let hello = greeting.accepted.client_hello();
                let is_validation = hello.alpn().is_some_and(|names| names.eq([PROTOCOL]));
                let name = greeting.hello.name.as_deref().filter(|_| is_validation);
                name.map_or(Opening::Other, |name| {
                    Opening::Validation(ValidationRequest::TlsAlpn(name.to_owned()), header)
                })
            }
            Err(_) => Opening::Other,
        };
    }
    match payload.strip_prefix(REQUEST_LINE) {
        Some(rest) => match rest.iter().position(|byte| !byte.is_ascii_graphic()) {
            Some(end) => {
                let token = String::from_utf8_lossy(&rest[..end]).into_owned();
                Opening::Validation(ValidationRequest::Http(token), header)
            }
            None => Opening::Partial,
        },
        None if REQUEST_LINE.starts_with(payload) => Opening::Partial,
        None => Opening::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_found_behind_a_trusted_header() {
        let header = "PROXY TCP4 192.0.2.1 192.0.2.2 1 80\r\n";
        let bytes = format!("{header}GET /.well-known/acme-challenge/abc ").into_bytes();
        let found = Opening::Validation(ValidationRequest::Http("abc".to_owned()), header.len());
        assert_eq!(classify(&bytes, Some(512)), found);
        assert_eq!(classify(&bytes, None), Opening::Other);
        for length in 0..bytes.len() {
            assert_eq!(classify(&bytes[..length], Some(512)), Opening::Partial, "{length}");
        }
        assert_eq!(classify(b"GET / HTTP/1.1", None), Opening::Other);
        assert_eq!(classify(&[22, 3, 1], None), Opening::Partial);
    }
}
