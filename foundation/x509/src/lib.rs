//! Verification of endpoint and client certificates.
//!
//! rustls applies the rules of the public web PKI. Private CAs are usually made with plain `openssl` commands, whose output breaks
//! three of them: the leaf is marked as a CA, is X.509 version 1, or has its name only in the common name. OpenSSL and HAProxy accept
//! these. So do the verifiers here, but only for CAs that the operator configured, never for the system's.

#![forbid(unsafe_code)]

mod client;
mod leaf;
mod roots;
mod server;
mod signature;
mod violation;

pub use client::ClientVerifier;
pub use leaf::{dns_names, public_key};
pub use roots::Roots;
pub use server::ServerVerifier;
pub use violation::Violation;

#[cfg(test)]
mod tests;
