//! The effect of a floating address's move on its clients.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::meta::is_default;

/// The effect of a move on clients, as the new owner measured it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MoveReport {
    /// From the previous owner's last heartbeat until the new owner announced the address, or its hook succeeded. 0 for a planned move.
    /// Absent if the new owner never heard the previous one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unserved_milliseconds: Option<u64>,
    /// Forwarded sessions that the new owner has taken over, and whose packets have passed both ways since.
    pub resumed_sessions: u64,
    /// The other forwarded sessions that it has taken over. They are idle, or their packets pass in one direction only.
    #[serde(skip_serializing_if = "is_default")]
    pub unconfirmed_sessions: u64,
    /// Proxied connections that continue on the previous owner.
    #[serde(skip_serializing_if = "is_default")]
    pub remaining_connections: u64,
    /// Proxied connections that the move has ended, as counted up to a second before it. Absent if they were not counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_connections: Option<u64>,
    /// The proxied connections of a lost node whose clients the new owner has reset.
    #[serde(skip_serializing_if = "is_default")]
    pub reset_connections: u64,
    /// Why proxied connections could not continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_reason: Option<LossReason>,
    /// The neighbours that still sent packets for the address to the previous owner after the move: MAC address, and IP address if
    /// known. At most 16. Absent if the previous owner could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_neighbors: Option<Vec<String>>,
}

/// Why a move ends proxied connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LossReason {
    /// The previous owner has stopped, restarted or become unreachable.
    NodeLost,
    /// The nodes cannot pass packets on to the previous owner.
    NoSecondChance,
}

impl MoveReport {
    /// The most neighbours that a report names.
    pub const MAX_NEIGHBORS: usize = 16;
}

impl fmt::Display for MoveReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(milliseconds) = self.unserved_milliseconds {
            write!(f, "unserved for {milliseconds} ms; ")?;
        }
        write!(f, "forwarded sessions resumed: {}; ", self.resumed_sessions)?;
        if self.unconfirmed_sessions > 0 {
            write!(
                f,
                "taken over, but without packets in both directions yet: {}; ",
                self.unconfirmed_sessions
            )?;
        }
        if self.remaining_connections > 0 {
            write!(
                f,
                "proxied connections that continue on the previous owner: {}; ",
                self.remaining_connections
            )?;
        }
        match self.lost_connections {
            Some(lost) => write!(f, "proxied connections lost: {lost}")?,
            None => f.write_str("proxied connections lost: not counted")?,
        }
        match self.loss_reason.filter(|_| self.lost_connections != Some(0)) {
            Some(LossReason::NodeLost) => f.write_str(" (they ended with their node)")?,
            Some(LossReason::NoSecondChance) => {
                f.write_str(" (the nodes have no second chance: run `guideway check-host`)")?
            }
            None => {}
        }
        if self.reset_connections > 0 {
            write!(f, "; clients that were sent a reset: {}", self.reset_connections)?;
        }
        match self.stale_neighbors.as_deref() {
            None => Ok(()),
            Some([]) => f.write_str("; no neighbour still sends to the previous owner"),
            Some(neighbors) => write!(
                f,
                "; still sending to the previous owner: {} (have them accept gratuitous ARP and unsolicited neighbour advertisements)",
                neighbors.join(", ")
            ),
        }
    }
}
