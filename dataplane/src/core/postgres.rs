//! The messages by which a PostgreSQL client asks for encryption before its ClientHello (PostgreSQL manual, "Message
//! Flow").
//!
//! ```text
//! start ── first byte is not 0 ──────────────────────▶ DirectTls
//!   ├───── SSLRequest ───────────────────────────────▶ AcceptSsl
//!   ├───── GSSENCRequest ▶ DeclineGss ── SSLRequest ─▶ AcceptSsl
//!   └───── anything else, at any point ──────────────▶ Refuse
//! ```
//!
//! Bytes that follow a request before it is answered are refused, as PostgreSQL does: they were not sent under TLS.

/// Length 8 and code 80877103.
pub const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// Length 8 and code 80877104.
pub const GSSENC_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
/// The response that accepts an SSLRequest.
pub const ACCEPTED: &[u8] = b"S";
/// The response that declines a request.
pub(crate) const DECLINED: &[u8] = b"N";

/// Reads a client's first bytes. Its fields are part of the handover format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Negotiation {
    request: [u8; SSL_REQUEST.len()],
    length: usize,
    has_declined_gss: bool,
}

/// What to do about the bytes that were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read more.
    Incomplete,
    /// Send `DECLINED` and read more.
    DeclineGss,
    /// Send [`ACCEPTED`]; a ClientHello follows.
    AcceptSsl,
    /// These bytes are no PostgreSQL message, and may begin a ClientHello.
    DirectTls,
    /// Send `tls_required` and close.
    Refuse,
}

impl Negotiation {
    /// Takes the next bytes.
    pub fn read(&mut self, bytes: &[u8]) -> Step {
        if *self == Negotiation::default() && bytes.first().is_some_and(|first| *first != 0) {
            return Step::DirectTls;
        }
        let Some(room) = self.request.get_mut(self.length..self.length + bytes.len()) else {
            return Step::Refuse;
        };
        room.copy_from_slice(bytes);
        self.length += bytes.len();
        let request = &self.request[..self.length];
        if request == SSL_REQUEST {
            Step::AcceptSsl
        } else if SSL_REQUEST.starts_with(request) {
            Step::Incomplete
        } else if request == GSSENC_REQUEST && !self.has_declined_gss {
            (self.length, self.has_declined_gss) = (0, true);
            Step::DeclineGss
        } else {
            Step::Refuse
        }
    }
}

/// An ErrorResponse for a client that does not ask for TLS.
pub(crate) fn tls_required() -> Vec<u8> {
    const FIELDS: &[u8] =
        b"SFATAL\0VFATAL\0C28000\0Mthis port routes by TLS server name; connect by host name with sslmode=require\0\0";
    let length = u32::try_from(size_of::<u32>() + FIELDS.len()).unwrap_or(u32::MAX);
    [b"E".as_slice(), &length.to_be_bytes(), FIELDS].concat()
}

#[cfg(test)]
mod tests {
    use super::Step::{AcceptSsl, DeclineGss, DirectTls, Incomplete, Refuse};
    use super::*;

    #[test]
    fn negotiation_follows_transition_table() {
        let pipelined = [SSL_REQUEST.as_slice(), &[22]].concat();
        let startup = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0";
        let cases: [&[(&[u8], Step)]; 9] = [
            &[(&SSL_REQUEST, AcceptSsl)],
            &[
                (&[], Incomplete),
                (&SSL_REQUEST[..3], Incomplete),
                (&SSL_REQUEST[3..], AcceptSsl),
            ],
            &[(&GSSENC_REQUEST, DeclineGss), (&SSL_REQUEST, AcceptSsl)],
            &[(&GSSENC_REQUEST, DeclineGss), (&GSSENC_REQUEST, Refuse)],
            &[(&GSSENC_REQUEST, DeclineGss), (&[22, 3, 1], Refuse)],
            &[(&[22, 3, 1], DirectTls)],
            &[(&[0], Incomplete), (&[22], Refuse)],
            &[(&pipelined, Refuse)],
            &[(startup, Refuse)],
        ];
        for reads in cases {
            let mut negotiation = Negotiation::default();
            for (bytes, step) in reads {
                assert_eq!(negotiation.read(bytes), *step, "{reads:?}");
            }
        }
    }
}
