//! Evicts the holds with the lowest serials when the table is full.
//!
//! A permanent age index would double the memory per hold. Instead, a full table is scanned for a batch of its oldest
//! holds. Serials only increase, so the batch stays the oldest until it is used up. The eviction order does not depend
//! on when the scan ran, so a node restored from a snapshot evicts the same holds.

use super::{Holder, PinKey, Pins};

/// One scan collects one in this many holds.
const SCAN_FRACTION: usize = 16;

impl Pins {
    /// Evicts the oldest holds that exceed the limit.
    pub(super) fn evict_beyond(&mut self, limit: usize) {
        while self.holds > limit {
            if self.eviction_queue.is_empty() {
                self.eviction_queue = self.oldest(limit / SCAN_FRACTION + 1).into();
            }
            let Some((serial, key, holder)) = self.eviction_queue.pop_front() else {
                return;
            };
            if self.serial_of(&key, holder) == Some(serial) {
                self.release(&key, holder);
                self.shed = self.shed.saturating_add(1);
            }
        }
    }

    fn serial_of(&self, key: &PinKey, holder: Holder) -> Option<u64> {
        let held = self.hold_maps.get(&(key.pool, holder))?.get(&key.flow)?;
        Some(held.serial)
    }

    /// The `count` oldest holds, or all if there are fewer; the oldest first.
    fn oldest(&self, count: usize) -> Vec<(u64, PinKey, Holder)> {
        let hold_maps = || self.hold_maps.values();
        let mut serials: Vec<u64> = hold_maps()
            .flat_map(|hold_map| hold_map.values())
            .map(|held| held.serial)
            .collect();
        let last = count.min(serials.len());
        let Some(index) = last.checked_sub(1) else {
            return Vec::new();
        };
        let (_, limit, _) = serials.select_nth_unstable(index);
        let limit = *limit;
        let mut found = Vec::with_capacity(last);
        for ((pool, holder), hold_map) in &self.hold_maps {
            let old = hold_map.iter().filter(|(_, held)| held.serial <= limit);
            found.extend(old.map(|(flow, held)| {
                let key = PinKey {
                    pool: *pool,
                    flow: *flow,
                };
                (held.serial, key, *holder)
            }));
        }
        found.sort_unstable_by_key(|(serial, ..)| *serial);
        found
    }
}
