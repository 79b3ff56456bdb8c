//! The datagram with which a node checks that a UDP listener's firewall is open. It opens no flow.

use guideway_maglev::Seed;

/// Its first bytes.
pub const PREFIX: &[u8] = b"guideway port probe ";

/// It carries a hash of the cluster's seed, so that the listener answers no client that an ACL would refuse.
pub fn datagram(seed: Seed) -> Vec<u8> {
    [PREFIX, &guideway_maglev::hash(seed, PREFIX).to_be_bytes()].concat()
}
