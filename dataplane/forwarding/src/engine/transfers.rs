//! Whether this node has the flows of its peers, and whether a peer has this node's. Readiness, failover, moves, the condition
//! `SurvivesNodeLoss` and a graceful stop all ask here.

use guideway_plan::NodeId;

use super::{Engine, Inputs, Running, now, number};
use crate::lifetime::SECOND;

/// A transfer that makes no progress for this long is not waited for.
const STALL: i64 = 3 * SECOND;
/// The longest time between two requests of a peer that is reading, and of one that is up to date.
const READ_PAUSE: i64 = SECOND;
const IDLE_READ_PAUSE: i64 = 3 * SECOND / 2;
/// Snapshots after which the reader is taken to be too slow for the changes.
const MAX_SNAPSHOTS: u8 = 3;

/// The first copy of a peer's flows into this node's table. Afterwards the records and the stream only add to it.
///
/// ```text
///            failures, or too many snapshots
///  Running ─────────────────────────────────▶ Stalled
///     │         a response without more          │
///     └──────────────▶ Complete ◀────────────────┘
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    Running { failing_since: Option<i64>, snapshots: u8 },
    Stalled,
    Complete,
}

/// The result of one request of the stream.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pulled {
    Nothing { asked: i64 },
    FirstPart,
    Part,
    All,
}

impl Default for Transfer {
    fn default() -> Transfer {
        Transfer::Running {
            failing_since: None,
            snapshots: 0,
        }
    }
}

impl Transfer {
    pub(super) fn after(self, pulled: Pulled, now: i64) -> Transfer {
        let (failing_since, snapshots) = match (self, pulled) {
            (Transfer::Complete, _) | (_, Pulled::All) => return Transfer::Complete,
            (Transfer::Stalled, _) => return Transfer::Stalled,
            (
                Transfer::Running {
                    failing_since,
                    snapshots,
                },
                Pulled::Nothing { asked },
            ) => (failing_since.or(Some(asked)), snapshots),
            (Transfer::Running { snapshots, .. }, Pulled::FirstPart) => (None, snapshots + 1),
            (Transfer::Running { snapshots, .. }, Pulled::Part) => (None, snapshots),
        };
        if snapshots > MAX_SNAPSHOTS || failing_since.is_some_and(|since| now >= since + STALL) {
            return Transfer::Stalled;
        }
        Transfer::Running {
            failing_since,
            snapshots,
        }
    }
}

/// The peers that read this node's flows. Their requests do not say who they are.
#[derive(Debug)]
pub(super) struct Readers {
    loaded: i64,
    /// When a reader was last sent a part of a snapshot that has more.
    partial: Option<i64>,
    /// When a reader last had all flows.
    complete: Option<i64>,
    /// Whether a reader has ever had all flows of this table, or of the one that an upgrade has replaced.
    pub(super) was_copied: bool,
}

impl Readers {
    pub(super) fn new(now: i64) -> Readers {
        Readers {
            loaded: now,
            partial: None,
            complete: None,
            was_copied: false,
        }
    }

    pub(super) fn note_response(&mut self, is_complete: bool, now: i64) {
        if is_complete {
            (self.complete, self.was_copied) = (Some(now), true);
        } else {
            self.partial = Some(now);
        }
    }

    /// A peer has gone or restarted, and may be the one that had all flows. Any other proves it again with its next request.
    pub(super) fn forget_complete(&mut self) {
        self.complete = None;
    }

    /// Whether a node that has waited since `since` should go on waiting for a reader.
    fn is_awaited(&self, since: i64, now: i64) -> bool {
        if self.complete.is_some_and(|at| now < at + IDLE_READ_PAUSE) {
            // That reader may be stopping too.
            return self.partial.is_some_and(|at| now < at + READ_PAUSE);
        }
        now < since.max(self.partial.unwrap_or(since)) + STALL
    }
}

impl Inputs {
    /// The live peers, each with the transfer of its flows.
    fn transfers(&self) -> impl Iterator<Item = (NodeId, Transfer)> {
        let live = self.cluster.peers.iter().filter(|(_, member)| member.is_live);
        live.map(|(node, _)| {
            (
                *node,
                self.peers.get(node).map(|peer| peer.transfer).unwrap_or_default(),
            )
        })
    }

    fn awaited_peers(&self) -> impl Iterator<Item = NodeId> {
        let running = self
            .transfers()
            .filter(|(_, transfer)| matches!(transfer, Transfer::Running { .. }));
        running.map(|(node, _)| node)
    }

    pub(super) fn awaits_flows_of(&self, node: u32) -> bool {
        self.awaited_peers().any(|other| number(other) == node)
    }

    /// A peer whose flows do not arrive. Without a leader it is more likely to be dead.
    pub(super) fn stalled_peer(&self) -> Option<NodeId> {
        if !self.cluster.has_leader {
            return None;
        }
        let stalled = self.transfers().find(|(_, transfer)| *transfer == Transfer::Stalled);
        stalled.map(|(node, _)| node)
    }
}

impl Engine {
    /// The peers whose flows are still arriving; `None` before the first plan and the first list of members.
    pub(crate) fn awaited_peers(&self) -> Option<Vec<NodeId>> {
        let inputs = &self.inputs;
        if inputs.services.is_none() || !inputs.has_cluster {
            return None;
        }
        Some(inputs.awaited_peers().filter(|_| self.running.is_some()).collect())
    }

    /// Whether this node has a peer's flows, and follows their changes.
    pub(crate) fn has_flows_of(&self, node: NodeId) -> bool {
        let peer = self.inputs.peers.get(&node);
        self.replicated_table().is_none()
            || peer.is_some_and(|peer| peer.is_connected && peer.transfer == Transfer::Complete)
    }

    /// Whether a node that began to stop at `since` has flows that a peer is about to read.
    pub(crate) fn awaits_reader(&self, since: i64) -> bool {
        let has_peer = self.inputs.connected().next().is_some();
        self.replicated_table().is_some_and(|running| {
            has_peer && running.program.kernel.used_slots() > 0 && running.flows.stream.readers.is_awaited(since, now())
        })
    }

    /// Whether the table is so new that the peers have yet to read it, and to accept its records.
    pub(super) fn awaits_first_reader(&self) -> bool {
        let has_peer = self.inputs.transfers().next().is_some();
        self.replicated_table().is_some_and(|running| {
            let readers = &running.flows.stream.readers;
            has_peer && !readers.was_copied && readers.is_awaited(readers.loaded, now())
        })
    }

    fn replicated_table(&self) -> Option<&Running> {
        let running = self.running.as_ref()?;
        (running.has_table() && self.inputs.config.replicates).then_some(running)
    }
}

#[cfg(test)]
mod tests {
    use super::Pulled::{All, FirstPart, Part};
    use super::*;

    #[test]
    fn transfer_stalls_only_without_progress() {
        let failure = |second| Pulled::Nothing { asked: second * SECOND };
        let cases: [(&[Pulled], Option<Transfer>); 7] = [
            (&[FirstPart, Part, Part, Part, Part, Part], None),
            (&[failure(0), failure(1), FirstPart, failure(3), failure(4), Part], None),
            (&[FirstPart, Part, All, failure(3), FirstPart], Some(Transfer::Complete)),
            (
                &[failure(0), failure(1), failure(2), failure(3)],
                Some(Transfer::Stalled),
            ),
            (
                &[failure(0), failure(1), failure(2), failure(3), Part],
                Some(Transfer::Stalled),
            ),
            (
                &[failure(0), failure(1), failure(2), failure(3), All],
                Some(Transfer::Complete),
            ),
            (&[FirstPart; 4], Some(Transfer::Stalled)),
        ];
        for (pulls, expected) in cases {
            let steps = pulls.iter().zip(0..);
            let end = steps.fold(Transfer::default(), |transfer, (pulled, second)| {
                transfer.after(*pulled, second * SECOND)
            });
            let ended = (!matches!(end, Transfer::Running { .. })).then_some(end);
            assert_eq!(ended, expected, "{pulls:?}");
        }
    }

    #[test]
    fn stopping_node_waits_while_a_reader_makes_progress() {
        let mut readers = Readers::new(0);
        assert!(readers.is_awaited(0, STALL - 1) && !readers.is_awaited(0, STALL));
        readers.note_response(false, 10 * SECOND);
        assert!(readers.is_awaited(0, 12 * SECOND) && !readers.is_awaited(0, 13 * SECOND));
        readers.note_response(true, 20 * SECOND);
        assert!(!readers.is_awaited(20 * SECOND, 21 * SECOND));
        readers.note_response(false, 21 * SECOND);
        assert!(readers.is_awaited(20 * SECOND, 21 * SECOND), "a second reader");
        readers.note_response(true, 30 * SECOND);
        readers.forget_complete();
        assert!(readers.is_awaited(30 * SECOND, 31 * SECOND));
    }
}
