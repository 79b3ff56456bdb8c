//! What a listener lets in, as the data plane takes it.

use std::sync::Arc;
use std::time::Duration;

use super::SourceFilter;

/// Whom a listener serves, and how much of it. Every bound holds on each node by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardSettings {
    /// Who is served by source address; `None` is everyone.
    pub sources: Option<Arc<SourceFilter>>,
    /// How those who are refused learn of it.
    pub refusal: Refusal,
    /// What counts as one client.
    pub client: ClientPrefix,
    /// TCP and TLS sessions at most of the listener.
    pub connections: Option<u32>,
    /// Of one client with the listener.
    pub connections_per_client: Option<u32>,
    /// Of one route, through whichever listener.
    pub connections_per_route: Option<u32>,
    /// New sessions of the listener, UDP flows included.
    pub rate: Option<Rate>,
    /// New sessions of one client with the listener, UDP flows included.
    pub rate_per_client: Option<Rate>,
    /// What flows may bring.
    pub datagrams: DatagramBounds,
}

/// How clients that are refused learn of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Refusal {
    /// By a reset at once.
    #[default]
    Reset,
    /// Not at all, where the process may do that.
    Drop,
}

/// Bits of an address that are the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientPrefix {
    /// Of IPv4, 1 to 32.
    pub v4: u8,
    /// Of IPv6, 1 to 128.
    pub v6: u8,
}

/// A bucket that holds `burst` and fills with `amount` in each `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// So many, at least one.
    pub amount: u64,
    /// In this time.
    pub period: Duration,
    /// So many at once, at least one.
    pub burst: u64,
}

/// What the flows of one client with a listener may bring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatagramBounds {
    /// Datagrams from the client.
    pub packets: Option<Rate>,
    /// Bytes of their contents.
    pub bytes: Option<Rate>,
    /// What is answered.
    pub amplification: Option<Amplification>,
}

/// How much is answered to a client that may not be who it says it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amplification {
    /// Bytes answered at most for each byte received.
    pub ratio: u32,
    /// Exchanges after which a flow is bounded no more; 0 is never.
    pub proved_after: u32,
}

impl Default for ClientPrefix {
    fn default() -> Self {
        ClientPrefix { v4: 32, v6: 64 }
    }
}
