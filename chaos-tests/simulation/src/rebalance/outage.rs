//! The times at which a node is lost, and at which it is back.

use super::cluster::DETECTION_MS;
use super::{DEADLINE_MS, Draws, ROUND_MS, TICK_MS};

/// How long after the loss of a node is detected the clients' idle times mean nothing.
const RECOVERY_MS: u64 = 10_000;

#[derive(Clone, Copy)]
pub(super) struct Outage {
    pub(super) lost_at: u64,
    pub(super) end: End,
}

#[derive(Clone, Copy)]
pub(super) enum End {
    Never,
    /// The same process is reachable again at this time.
    Return(u64),
    /// A new process runs from this time on, which may be before the loss is detected.
    Restart(u64),
}

impl Outage {
    /// In one of the first rounds.
    pub(super) fn lasting(draws: &mut Draws) -> Outage {
        Outage {
            lost_at: (2 + draws.below(4)) * ROUND_MS + TICK_MS,
            end: End::Never,
        }
    }

    /// Until the end of the run. The time between two outages may be shorter or longer than the recovery.
    pub(super) fn flapping(draws: &mut Draws) -> Vec<Outage> {
        let longest_up_ms = [2000, 8000, 30_000][draws.index(3)];
        let mut outages = Vec::new();
        let mut lost_at = Outage::lasting(draws).lost_at;
        while lost_at < DEADLINE_MS {
            let down_ms = (1 + draws.below(40)) * TICK_MS;
            let is_restart = down_ms <= DETECTION_MS || draws.below(2) == 0;
            let end = if is_restart {
                End::Restart(lost_at + down_ms)
            } else {
                End::Return(lost_at + down_ms)
            };
            outages.push(Outage { lost_at, end });
            lost_at += down_ms + (1 + draws.below(longest_up_ms / TICK_MS)) * TICK_MS;
        }
        outages
    }

    /// Whether the node's clients may still be resuming.
    pub(super) fn is_recovering(self, now: u64) -> bool {
        let noticed = match self.end {
            End::Never | End::Return(_) => self.lost_at + DETECTION_MS,
            End::Restart(time) => time,
        };
        (self.lost_at..noticed + RECOVERY_MS).contains(&now)
    }
}
