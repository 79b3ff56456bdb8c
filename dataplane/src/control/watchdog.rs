//! Aborts the process when a worker's heartbeat stops.

use crate::state::WorkerHandle;

/// Consecutive checks, one second apart, without a heartbeat before the process aborts. Counting checks instead of time
/// keeps a suspended process from looking stuck.
const STILL_LIMIT: u32 = 5;

#[derive(Debug)]
pub(crate) struct Watchdog {
    seen: Vec<Pulse>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pulse {
    heartbeat: u64,
    still: u32,
}

impl Pulse {
    /// Returns whether the heartbeat has stalled for too long.
    fn look(&mut self, heartbeat: u64) -> bool {
        self.still = if self.heartbeat == heartbeat { self.still + 1 } else { 0 };
        self.heartbeat = heartbeat;
        self.still >= STILL_LIMIT
    }
}

impl Watchdog {
    pub(crate) fn new(seats: &[WorkerHandle]) -> Watchdog {
        Watchdog {
            seen: vec![Pulse::default(); seats.len()],
        }
    }

    /// Aborts if a worker is stuck: its sessions hang, and its sockets keep receiving connections that no other worker
    /// can accept.
    pub(crate) fn look(&mut self, seats: &[WorkerHandle]) {
        for (thread, (pulse, seat)) in self.seen.iter_mut().zip(seats).enumerate() {
            if pulse.look(seat.heartbeat()) {
                tracing::error!(
                    thread,
                    "a worker thread has sent no heartbeat for {STILL_LIMIT} s; aborting the process"
                );
                std::process::abort();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_prolonged_stall_trips_watchdog() {
        let mut pulse = Pulse::default();
        assert!(!pulse.look(1));
        for _ in 1..STILL_LIMIT {
            assert!(!pulse.look(1));
        }
        assert!(!pulse.clone().look(2));
        assert!(pulse.look(1));
    }
}
