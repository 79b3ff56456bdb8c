//! Load-balancing algorithms and session affinity.

use std::time::Duration;

/// How the endpoint of a session is selected that has neither a pin nor an affinity entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Algorithm {
    /// By the pool's tables.
    #[default]
    Maglev,
    /// By the fewest sessions on this node, relative to the weight.
    LeastConnections,
    /// In turn.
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

/// What a pool keeps clients to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Affinity {
    /// What is hashed.
    pub kind: AffinityKind,
    /// Which entries are replicated as pins.
    pub replication: Replication,
}

/// What is hashed to choose an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AffinityKind {
    /// Client address and port, protocol and listener port.
    #[default]
    FiveTuple,
    /// The client's address under a prefix mask, protocol and listener port. A client stays with its endpoint while it
    /// has sessions, and for the timeout after the last.
    ClientIp {
        /// Bits that count of an IPv4 address.
        v4_prefix: u8,
        /// Bits that count of an IPv6 address.
        v6_prefix: u8,
        /// How long after its last session a client is remembered.
        timeout: Duration,
    },
}

/// Which affinity entries are replicated as pins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// Those that a table would not give, or would not give after a change that is prepared.
    #[default]
    OnChange,
    /// All.
    Always,
}
