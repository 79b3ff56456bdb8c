//! The first bytes of a client on a port with a pending ACME challenge.

use guideway_dataplane::core::acme::{Opening, classify};

/// A request starts within the input, and behind a header only if one is allowed.
pub(crate) fn check(bytes: &[u8]) {
    for bound in [None, Some(512)] {
        if let Opening::Validation(_, header) = classify(bytes, bound) {
            assert!(header < bytes.len() && header <= bound.unwrap_or(0));
        }
    }
}
