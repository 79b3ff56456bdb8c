//! The pins that this node's sessions need, over all workers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use guideway_plan::pin::{PinKey, Replacement};

use crate::core::desired_pins::{Move, Needs as Shard};

/// The number of independently locked shards.
const SHARDS: usize = 16;

/// The desired pins, bounded by the number of UDP flows and affinity entries. Touched only when one gains or loses a
/// pin.
#[derive(Debug)]
pub(crate) struct Needs {
    shards: [Mutex<Shard>; SHARDS],
    /// Whether the observer has been notified of pending changes.
    notified: AtomicBool,
    /// The first shard of the next read, rotated for fairness.
    next: AtomicUsize,
}

impl Default for Needs {
    fn default() -> Self {
        Needs {
            shards: Default::default(),
            notified: AtomicBool::new(false),
            next: AtomicUsize::new(0),
        }
    }
}

impl Needs {
    /// Records a change; returns whether the observer must be notified.
    pub(crate) fn change(&self, change: Move) -> bool {
        let mut shard = self.shard(shard_index(&change.key));
        shard.change(change);
        shard.untold() > 0 && !self.notified.load(Ordering::Acquire) && !self.notified.swap(true, Ordering::AcqRel)
    }

    /// See [`Shard::prefer`].
    pub(crate) fn prefer(&self, replacement: &Replacement) {
        self.shard(shard_index(&replacement.key)).prefer(replacement);
    }

    /// Takes up to `max` changes. A shorter result means that none are left.
    pub(crate) fn take_changes(&self, max: usize) -> Vec<(PinKey, Option<SocketAddr>)> {
        // Cleared first, so that a concurrent change notifies again.
        self.notified.store(false, Ordering::Release);
        let mut changes = Vec::new();
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        for offset in 0..SHARDS {
            let left = max.saturating_sub(changes.len());
            if left == 0 {
                break;
            }
            self.shard(first.wrapping_add(offset) % SHARDS)
                .take_changes(left, &mut changes);
        }
        changes
    }

    pub(crate) fn all(&self) -> Vec<(PinKey, SocketAddr)> {
        let mut desired_pins = Vec::new();
        for index in 0..SHARDS {
            desired_pins.extend(self.shard(index).all());
        }
        desired_pins
    }

    /// The numbers of desired pins and of pending changes.
    pub(crate) fn usage(&self) -> [usize; 2] {
        let mut usage = [0; 2];
        for index in 0..SHARDS {
            let shard = self.shard(index);
            usage[0] += shard.len();
            usage[1] += shard.untold();
        }
        usage
    }

    fn shard(&self, index: usize) -> MutexGuard<'_, Shard> {
        self.shards[index].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Clients of one network differ in the last bytes of their keys.
fn shard_index(key: &PinKey) -> usize {
    let bytes = key.flow.as_bytes().iter().rev().take(8);
    let mixed = bytes.fold(key.pool.0, |mixed, byte| {
        (mixed ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    });
    (mixed >> 16) as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use guideway_plan::flow::FlowKey;
    use guideway_plan::node::Protocol;
    use guideway_plan::pin::PoolNumber;

    use super::*;

    #[test]
    fn observer_is_notified_once_per_batch() {
        let desired_pins = Needs::default();
        let endpoint: SocketAddr = ([10, 0, 0, 1], 53).into();
        let add = |port| {
            desired_pins.change(Move {
                key: PinKey {
                    pool: PoolNumber(1),
                    flow: FlowKey::five_tuple(Protocol::Udp, 53, ([192, 0, 2, 1], port).into()),
                },
                from: None,
                to: Some(endpoint),
            })
        };
        let notified: Vec<bool> = (1..=1000).map(add).collect();
        assert_eq!(notified.iter().filter(|notified| **notified).count(), 1);
        assert!(notified[0]);
        assert_eq!(desired_pins.usage(), [1000, 1000]);
        // Keys spread evenly over the shards.
        assert!((0..SHARDS).all(|index| (30..200).contains(&desired_pins.shard(index).len())));
        let mut taken = 0;
        loop {
            let changes = desired_pins.take_changes(300);
            taken += changes.len();
            assert!(changes.iter().all(|(_, to)| *to == Some(endpoint)));
            if changes.len() < 300 {
                break;
            }
        }
        assert_eq!(
            (taken, desired_pins.all().len(), desired_pins.usage()),
            (1000, 1000, [1000, 0])
        );
        assert!(add(2000) && !add(2001));
    }
}
