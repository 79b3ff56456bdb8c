//! The first bytes of a client on a port that answers PostgreSQL's SSLRequest.

use guideway_dataplane::core::postgres::{GSSENC_REQUEST, Negotiation, SSL_REQUEST, Step};

/// Only the exact request is accepted, at once or byte by byte.
pub(crate) fn check(bytes: &[u8]) {
    let at_once = Negotiation::default().read(bytes);
    assert_eq!(at_once == Step::AcceptSsl, bytes == SSL_REQUEST);

    let mut negotiation = Negotiation::default();
    let mut steps = bytes.chunks(1).map(|byte| negotiation.read(byte));
    let last = steps.find(|step| !matches!(step, Step::Incomplete | Step::DeclineGss));
    let request = bytes.strip_prefix(&GSSENC_REQUEST).unwrap_or(bytes);
    assert_eq!(last == Some(Step::AcceptSsl), request.starts_with(&SSL_REQUEST));
}
