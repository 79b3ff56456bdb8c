//! Promise: QUIC connections are routed by server name, and keep their endpoint through a change of the client's address, a
//! drain, an in-place upgrade and the loss of a node.
//!
//! Needs Python, ngtcp2 and the tools: openssl, and access to PyPI once. See docs/tasks/quic.md.

mod affinity;
pub(crate) mod fixture;
pub(crate) mod http3;
mod names;
