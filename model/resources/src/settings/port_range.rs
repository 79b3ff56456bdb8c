//! The port range of a listener.

use std::fmt;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Consecutive ports of one TCP or UDP listener. A session goes to the port of the endpoint that its client has dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PortRange {
    /// The first port, which must be the listener's `port`.
    #[schemars(range(min = 1))]
    pub start: u16,
    /// The last port. A range has at most 1000 ports, or 32768 if its route is forwarded in the kernel.
    #[schemars(range(min = 1))]
    pub end: u16,
}

impl PortRange {
    /// The most ports of a proxied range. Each has a socket per worker and address.
    pub const MAX_PROXIED: usize = 1_000;
    /// The most ports of a range that is forwarded in the kernel.
    pub const MAX_FORWARDED: usize = 32_768;

    /// Its ports, both ends included.
    pub fn ports(self) -> RangeInclusive<u16> {
        self.start..=self.end
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.start, self.end)
    }
}
