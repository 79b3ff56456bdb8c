//! Moves TCP sessions to another process. Those with a TLS stream stay, because rustls cannot export one.

mod export;
mod import;

use crate::core::client_hello::Version;
use crate::tcp::start_tls::SslRequest;

/// TLS 1.x at index x, and then plain HTTP.
pub(super) const TLS_VERSIONS: [Version; 5] = [
    Version::Tls10,
    Version::Tls11,
    Version::Tls12,
    Version::Tls13,
    Version::None,
];

/// By their numbers in the upgrade format.
const SSL_REQUESTS: [SslRequest; 4] = [SslRequest::Off, SslRequest::Due, SslRequest::Sent, SslRequest::Accepted];
