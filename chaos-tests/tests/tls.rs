//! TLS and QUIC are routed by name, and terminated with the right certificates.

pub(crate) mod acme;
mod alpn;
mod certificate_command;
pub(crate) mod client_certificates;
pub(crate) mod gateway_tls;
mod last_good;
mod openssl_certificates;
pub(crate) mod postgres_sni;
pub(crate) mod quic;
mod session_tickets;
pub(crate) mod sni;
