//! The columns of `Certificate`.

use super::Column;
use super::cells::{items, plain, short_list, text};
use super::kinds::{NAME, column};

/// Columns of `Certificate`.
pub(super) static CERTIFICATE: &[Column] = &[
    NAME,
    column("Expires", "When the leaf certificate expires.", |object| {
        text(object, "/status/notAfter")
    }),
    column("DNS-Names", "DNS names of the leaf certificate.", |object| {
        short_list(items(object, "/status/dnsNames").map(plain))
    }),
    column("Error", "Why the certificate cannot be used.", |object| {
        text(object, "/status/error")
    }),
];
