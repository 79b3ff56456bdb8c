//! How far the nodes have merged each other's changes, and when some were lost.
//!
//! Each response of the replication stream says up to which time its sender has merged the reader's changes. A reader that merges such a
//! response to its end knows all that the sender did before it heard of those.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::lifetime::SECOND;

/// A sweep publishes a packet's effect within this time.
const SWEEP_DELAY: i64 = SECOND / 2;

/// A complete response of a peer's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// Identifies the peer's table.
    pub(crate) session: u64,
    /// By the peer's clock.
    pub(crate) time: i64,
}

/// A time in which packets may have passed a node that has not reported them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) began: i64,
    pub(crate) noticed: i64,
}

/// The part of a response that this module writes and reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// By the numbers of the sender's peers.
    merged: Vec<(u32, Receipt)>,
    gap: Option<Gap>,
    is_retiring: bool,
    is_inherited: bool,
    begins_snapshot: bool,
}

/// A response that this node has merged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) peer: u32,
    pub(crate) progress: &'a Progress,
    /// `None` if the peer has further changes.
    pub(crate) receipt: Option<Receipt>,
    /// Turns the peer's times into this node's.
    pub(crate) offset: i64,
    /// When the previous response with a cursor came, and whether this one is from another table.
    pub(crate) previous: Option<(i64, bool)>,
}

#[derive(Debug, Default)]
pub(crate) struct Receipts {
    peers: BTreeMap<u32, PeerState>,
    /// The latest.
    gap: Option<Gap>,
    /// Changes with each gap; 0 before the first.
    gap_number: u8,
    /// Whether this node is about to stop, and leaves its flows to the peers.
    pub(crate) is_retiring: bool,
    /// Whether the table continues that of the previous process.
    pub(crate) is_inherited: bool,
}

#[derive(Debug, Default)]
struct PeerState {
    merged: Option<Receipt>,
    confirmed: Option<i64>,
    is_retiring: bool,
}

impl Receipts {
    pub(crate) fn progress(&self, begins_snapshot: bool) -> Progress {
        let merged = self
            .peers
            .iter()
            .filter_map(|(peer, state)| Some((*peer, state.merged?)));
        Progress {
            merged: merged.collect(),
            gap: self.gap,
            is_retiring: self.is_retiring,
            is_inherited: self.is_inherited,
            begins_snapshot,
        }
    }

    /// `own` is this node's number, and `session` identifies its table.
    pub(crate) fn note(&mut self, arrival: Arrival<'_>, (own, session): (u32, u64), now: i64) {
        let progress = arrival.progress;
        if let Some((answered, is_new_table)) = arrival.previous {
            let has_lost_changes = if is_new_table {
                !progress.is_inherited
            } else {
                progress.begins_snapshot
            };
            if has_lost_changes {
                self.note_loss(arrival.peer, answered, now);
            }
        }
        if let Some(gap) = progress.gap {
            let [began, noticed] = [gap.began, gap.noticed].map(|time| time.saturating_add(arrival.offset));
            // Both nodes may have noticed the same.
            if self.gap.is_none_or(|own| noticed > own.noticed + SECOND) {
                self.note_gap(began, noticed);
            }
        }
        let state = self.peers.entry(arrival.peer).or_default();
        state.is_retiring = progress.is_retiring;
        if arrival.receipt.is_some() {
            let mut merged = progress.merged.iter();
            let receipt = merged.find(|(node, receipt)| (*node, receipt.session) == (own, session));
            (state.merged, state.confirmed) = (arrival.receipt, receipt.map(|(_, receipt)| receipt.time));
        }
    }

    /// A peer that last answered at this time has fallen silent, or has lost its table. One that was stopping has reported everything.
    pub(crate) fn note_loss(&mut self, peer: u32, answered: i64, now: i64) {
        if !self.is_peer_retiring(peer) {
            self.note_gap(answered - SWEEP_DELAY, now);
        }
    }

    /// This node has lost its own table.
    pub(crate) fn note_own_loss(&mut self, table_created: i64) {
        if self.gap.is_none_or(|gap| gap.noticed < table_created) {
            self.note_gap(self.gap.map_or(i64::MIN, |gap| gap.began), table_created);
        }
    }

    fn note_gap(&mut self, began: i64, noticed: i64) {
        self.gap = Some(Gap { began, noticed });
        self.gap_number = self.gap_number.checked_add(1).unwrap_or(1);
    }

    pub(crate) fn gap(&self) -> Option<Gap> {
        self.gap
    }

    pub(crate) fn gap_number(&self) -> u8 {
        self.gap_number
    }

    pub(crate) fn is_peer_retiring(&self, peer: u32) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.is_retiring)
    }

    /// The time before which all of these peers have merged this node's changes.
    pub(crate) fn confirmed_by(&self, peers: impl Iterator<Item = u32>) -> i64 {
        let times = peers.map(|peer| {
            self.peers
                .get(&peer)
                .and_then(|state| state.confirmed)
                .unwrap_or(i64::MIN)
        });
        times.min().unwrap_or(i64::MAX)
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(u32) -> bool) {
        self.peers.retain(|peer, _| is_member(*peer));
    }
}
