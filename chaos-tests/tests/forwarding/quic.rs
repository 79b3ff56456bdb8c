//! Promise: QUIC connections survive a rebinding and a power cut. With NAT the kernel forwards them, and their endpoints see no change at
//! the failover.
//!
//! Needs root, BIRD, Python, ngtcp2 and the tools: ip, nft, openssl, and access to PyPI once. See docs/tasks/quic.md.

pub(crate) mod downloads;
pub(crate) mod fixture;
pub(crate) mod handover;
