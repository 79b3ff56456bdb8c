//! TLS termination and re-encryption: a plan's credentials, sans-I/O streams and error classification. Passthrough
//! needs only the listener's SNI router.

pub(crate) mod credentials;
pub(crate) mod outcome;
mod resolver;
pub(crate) mod server;
pub(crate) mod stream;
mod tickets;
