//! A node's identity and keys on disk.

pub(crate) mod credentials;
pub(crate) mod encryption;
pub(crate) mod file;
pub(crate) mod summary;
