//! The first request of a client on a port of plain HTTP.

use guideway_dataplane::core::http_request::Request;

/// A request does not depend on how it was split, and its redirect has only the node's own header fields.
pub(crate) fn check(bytes: &[u8]) {
    let whole = Request::parse(bytes, 0);
    let half = bytes.len() / 2;
    if let Ok(Some(request)) = whole {
        if Request::parse(&bytes[..half], 0) == Ok(None) {
            assert_eq!(Request::parse(bytes, half), whole);
        }
        if let Ok(response) = request.redirect() {
            assert_eq!(response.iter().filter(|byte| b"\r\n".contains(byte)).count(), 10);
        }
    }
}
