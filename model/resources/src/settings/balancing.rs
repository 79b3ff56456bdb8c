//! Load-balancing algorithms and session affinity.

use std::time::Duration;

/// The algorithm for sessions that have neither a pin nor an affinity entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Algorithm {
    /// Consistent hashing with the pool's Maglev tables.
    #[default]
    Maglev,
    /// By the fewest sessions, relative to the weight.
    LeastConnections,
    /// Weighted round robin.
    RoundRobin,
}

impl Algorithm {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Maglev => "Maglev",
            Algorithm::LeastConnections => "LeastConnections",
            Algorithm::RoundRobin => "RoundRobin",
        }
    }
}

/// A pool's session affinity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Affinity {
    /// The hash key.
    pub kind: AffinityKind,
    /// Which entries are replicated as pins.
    pub replication: Replication,
}

/// The hash key for endpoint selection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AffinityKind {
    /// Client address and port, protocol and listener port.
    #[default]
    FiveTuple,
    /// The client's address under a prefix mask, protocol and listener port. A client stays with its endpoint while it
    /// has sessions, and for the timeout after the last.
    ClientIp {
        /// IPv4 prefix length.
        v4_prefix: u8,
        /// IPv6 prefix length.
        v6_prefix: u8,
        /// How long after its last session a client is remembered.
        timeout: Duration,
    },
}

/// Which affinity entries are replicated as pins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// Only entries that disagree with the active or the prepared table.
    #[default]
    OnChange,
    /// Every entry.
    Always,
}

/// The settings of affinity by QUIC connection ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuicSettings {
    /// The length of the QUIC-LB server ID in the endpoints' connection IDs, if they have one.
    pub server_id_length: Option<u8>,
}
