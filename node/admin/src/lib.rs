//! Administration of a node from its own host: its data directory, its credentials and its control socket.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the binary's own crates use it, and a clear name needs no comment"
)]

pub mod control;
pub mod kubeconfig;
pub mod membership;
pub mod node_info;
