//! The difference between this node's desired pins and those it holds in the replicated state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use guideway_plan::fair;
use guideway_plan::pin::{PinBatch, PinChange, PinKey, Pins, PoolNumber, Replacement};

/// Pins that a namespace gets on each node even if the table is full, by evicting the oldest.
const GUARANTEED_PINS: usize = 16_384;

/// The desired and held endpoint of each key, and the changes still to be proposed.
#[derive(Debug, Default)]
pub(super) struct Difference {
    keys: BTreeMap<PinKey, KeyState>,
    /// Keys that differ and are not in the in-flight batch.
    pending: BTreeSet<PinKey>,
    /// Keys whose change had no effect, because another choice won, the endpoint left the pool or the pin table is full, and new keys in
    /// `over_share`. They are retried only periodically, so that they neither flood the log nor delay other keys.
    deferred: BTreeSet<PinKey>,
    /// The latest replacement of each desired key that has one.
    replacements: BTreeMap<PinKey, Replacement>,
    /// Choices for clients that the state did not accept.
    pub(super) lost: u64,
    /// The in-flight batch.
    sent: Vec<PinChange>,
    /// The last key of the previous batch. The next batch starts after it, so that no key starves.
    cursor: Option<PinKey>,
    needed: usize,
    held: usize,
    /// Only pools with a held pin.
    held_by_pool: BTreeMap<PoolNumber, usize>,
    /// The pools of the namespaces that have used up their share of the pin table.
    over_share: BTreeSet<PoolNumber>,
}

/// One key's desired and held endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct KeyState {
    desired: Option<SocketAddr>,
    hold: Option<SocketAddr>,
}

impl Difference {
    /// Sets or clears a key's desired endpoint.
    pub(super) fn set_desired(&mut self, key: PinKey, endpoint: Option<SocketAddr>) {
        let state = self.keys.entry(key).or_default();
        adjust(&mut self.needed, state.desired, endpoint);
        if state.desired != endpoint {
            state.desired = endpoint;
            self.deferred.remove(&key);
        }
        self.update_queues(key);
    }

    /// Lets a desired endpoint replace the key's pin.
    pub(super) fn set_replacement(&mut self, replacement: Replacement) {
        if self.replacements.insert(replacement.key, replacement) != Some(replacement) {
            self.deferred.remove(&replacement.key);
            self.update_queues(replacement.key);
        }
    }

    /// [`PinBatch::replaces`] of the in-flight batch.
    pub(super) fn replaces(&self) -> Vec<(u16, u64)> {
        let versions = (0..).zip(&self.sent).filter_map(|(position, change)| {
            let replacement = self.replacements.get(&change.key)?;
            (change.endpoint == Some(replacement.endpoint)).then_some((position, replacement.version))
        });
        versions.collect()
    }

    /// Sets or clears the endpoint at which this node holds a key. `full` means that the pin table is full.
    pub(super) fn set_held(&mut self, key: PinKey, endpoint: Option<SocketAddr>, full: bool) {
        let state = self.keys.entry(key).or_default();
        let before = state.hold;
        adjust(&mut self.held, before, endpoint);
        let in_pool = self.held_by_pool.entry(key.pool).or_default();
        adjust(in_pool, before, endpoint);
        if *in_pool == 0 {
            self.held_by_pool.remove(&key.pool);
        }
        if before.is_none() && endpoint.is_some() {
            // The share limits only new pins.
            self.deferred.remove(&key);
        }
        state.hold = endpoint;
        let was_removed = endpoint.is_none() && before.is_some() && state.desired == before;
        self.update_queues(key);
        if was_removed && (full || key.flow.is_client_ip()) {
            // Retrying now would evict another pin, or pull a client back before the data plane has seen why it moved.
            self.defer(key);
        }
    }

    /// Defers the new pins of namespaces beyond their share of the table. `pools` is read only if the table is nearly full. A namespace
    /// that has all pools may fill it.
    pub(super) fn divide<'a>(&mut self, free_slots: usize, pools: impl Iterator<Item = (&'a str, PoolNumber)>) {
        let admits = |held: usize| held < GUARANTEED_PINS || fair::admits(held, free_slots);
        let mut namespaces: BTreeMap<&str, (usize, Vec<PoolNumber>)> = BTreeMap::new();
        if !admits(self.held) {
            for (namespace, pool) in pools {
                let (held, pools) = namespaces.entry(namespace).or_default();
                *held += self.held_by_pool.get(&pool).copied().unwrap_or_default();
                pools.push(pool);
            }
        }
        let is_shared = namespaces.len() > 1;
        let over_share = namespaces.into_values().filter(|(held, _)| is_shared && !admits(*held));
        let before = std::mem::replace(&mut self.over_share, over_share.flat_map(|(_, pools)| pools).collect());
        if !self.over_share.is_subset(&before) {
            for key in std::mem::take(&mut self.pending) {
                self.update_queues(key);
            }
        }
    }

    /// Takes the next batch of at most [`PinBatch::CHANGES`] changes. It is in flight until [`Difference::complete`] or
    /// [`Difference::fail`].
    pub(super) fn take(&mut self) -> Vec<PinChange> {
        let behind = self.cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.pending.range((behind, Bound::Unbounded));
        let sooner = self.cursor.into_iter().flat_map(|cursor| self.pending.range(..=cursor));
        let keys: Vec<PinKey> = later.chain(sooner).copied().take(PinBatch::CHANGES).collect();
        self.cursor = keys.last().copied();
        self.sent = keys
            .into_iter()
            .map(|key| {
                self.pending.remove(&key);
                let endpoint = self.keys.get(&key).and_then(|state| state.desired);
                PinChange { key, endpoint }
            })
            .collect();
        self.sent.clone()
    }

    /// Completes the in-flight batch once it is applied locally. Returns its changes.
    pub(super) fn complete(&mut self) -> Vec<PinChange> {
        let sent = std::mem::take(&mut self.sent);
        for change in &sent {
            let state = self.keys.get(&change.key).copied().unwrap_or_default();
            let is_lost = change.key.flow.is_client_ip() && change.endpoint.is_some() && state.hold != change.endpoint;
            self.lost += u64::from(is_lost);
            if state.desired == change.endpoint && state.hold != change.endpoint {
                self.defer(change.key);
            } else {
                // The batch itself may have released a hold that is desired again.
                self.deferred.remove(&change.key);
                self.update_queues(change.key);
            }
        }
        sent
    }

    /// Requeues the in-flight batch after a rejection or an unknown outcome.
    pub(super) fn fail(&mut self) {
        for change in std::mem::take(&mut self.sent) {
            self.update_queues(change.key);
        }
    }

    /// Requeues up to `free_slots` deferred keys. Any more would evict other pins.
    pub(super) fn retry_deferred(&mut self, free_slots: usize) {
        let within_share = self.deferred.iter().filter(|key| !self.over_share.contains(&key.pool));
        for key in Vec::from_iter(within_share.take(free_slots).copied()) {
            self.deferred.remove(&key);
            self.pending.insert(key);
        }
    }

    /// Whether a key is in sync or deferred.
    pub(super) fn is_settled(&self, key: &PinKey) -> bool {
        let state = self.keys.get(key).copied().unwrap_or_default();
        state.desired == state.hold || self.deferred.contains(key)
    }

    /// Keys that are neither in sync nor deferred.
    pub(super) fn unsettled(&self) -> BTreeSet<PinKey> {
        let sent = self.sent.iter().map(|change| change.key);
        let mut keys: BTreeSet<PinKey> = sent.filter(|key| !self.is_settled(key)).collect();
        keys.extend(&self.pending);
        keys
    }

    /// Number of changes waiting to be proposed.
    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Number of desired pins.
    pub(super) fn needed(&self) -> usize {
        self.needed
    }

    /// Number of pins that this incarnation holds.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    /// Keys that need a pin and do not have it.
    pub(super) fn unpinned(&self) -> usize {
        let sent = self.sent.iter().map(|change| &change.key);
        let candidates: BTreeSet<&PinKey> = self.pending.iter().chain(&self.deferred).chain(sent).collect();
        let lacks = |key: &&&PinKey| {
            let state = self.keys.get(**key);
            state.is_some_and(|state| state.desired.is_some() && state.desired != state.hold)
        };
        candidates.iter().filter(lacks).count()
    }

    fn update_queues(&mut self, key: PinKey) {
        let state = self.keys.get(&key).copied().unwrap_or_default();
        if state.desired != state.hold {
            if state.hold.is_none() && self.over_share.contains(&key.pool) {
                self.defer(key);
            } else if !self.deferred.contains(&key) {
                self.pending.insert(key);
            }
            return;
        }
        self.pending.remove(&key);
        self.deferred.remove(&key);
        if state
            .hold
            .is_none_or(|hold| self.replacements.get(&key).is_some_and(|done| done.endpoint == hold))
        {
            self.replacements.remove(&key);
        }
        if state == KeyState::default() {
            self.keys.remove(&key);
        }
    }

    fn defer(&mut self, key: PinKey) {
        self.pending.remove(&key);
        self.deferred.insert(key);
    }
}

/// The remaining capacity of the pin table.
pub(super) fn free_slots(holds: usize) -> usize {
    Pins::MOST.saturating_sub(holds)
}

fn adjust(count: &mut usize, before: Option<SocketAddr>, after: Option<SocketAddr>) {
    *count = *count + usize::from(after.is_some()) - usize::from(before.is_some());
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{endpoint, key};
    use super::*;

    fn taken(difference: &mut Difference) -> Vec<(PinKey, Option<SocketAddr>)> {
        let changes = difference.take();
        changes.iter().map(|change| (change.key, change.endpoint)).collect()
    }

    #[test]
    fn only_differences_are_proposed_once() {
        let mut difference = Difference::default();
        difference.set_desired(key(1), Some(endpoint(1)));
        difference.set_desired(key(2), Some(endpoint(2)));
        difference.set_held(key(2), Some(endpoint(2)), false);
        difference.set_held(key(3), Some(endpoint(3)), false);
        difference.set_desired(key(4), Some(endpoint(4)));
        difference.set_desired(key(4), None);
        assert_eq!(
            (difference.needed(), difference.held(), difference.unpinned()),
            (2, 2, 1)
        );
        assert_eq!(taken(&mut difference), [(key(1), Some(endpoint(1))), (key(3), None)]);
        assert_eq!(taken(&mut difference), []);
    }

    #[test]
    fn key_changed_in_flight_is_requeued() {
        let mut difference = Difference::default();
        difference.set_desired(key(1), Some(endpoint(1)));
        difference.set_desired(key(2), Some(endpoint(1)));
        assert_eq!(difference.take().len(), 2);
        difference.set_desired(key(1), Some(endpoint(2)));
        difference.set_desired(key(2), None);
        difference.set_held(key(1), Some(endpoint(1)), false);
        difference.set_held(key(2), Some(endpoint(1)), false);
        difference.complete();
        assert_eq!(taken(&mut difference), [(key(1), Some(endpoint(2))), (key(2), None)]);
    }

    #[test]
    fn failed_batch_requeues_unapplied_changes() {
        let mut difference = Difference::default();
        difference.set_desired(key(1), Some(endpoint(1)));
        difference.set_desired(key(2), Some(endpoint(2)));
        difference.take();
        difference.set_held(key(1), Some(endpoint(1)), false);
        difference.fail();
        assert_eq!(taken(&mut difference), [(key(2), Some(endpoint(2)))]);
    }

    #[test]
    fn ineffective_change_is_deferred() {
        let mut difference = Difference::default();
        for number in 1..=2 {
            difference.set_desired(key(number), Some(endpoint(1)));
        }
        difference.take();
        difference.complete();
        assert!(difference.has_deferred() && difference.is_settled(&key(1)));
        assert_eq!((difference.unpinned(), difference.pending()), (2, 0));
        difference.set_desired(key(1), Some(endpoint(2)));
        assert_eq!(taken(&mut difference), [(key(1), Some(endpoint(2)))]);
        difference.retry_deferred(0);
        assert!(difference.has_deferred());
        difference.retry_deferred(1);
        assert_eq!(taken(&mut difference), [(key(2), Some(endpoint(1)))]);
    }

    #[test]
    fn evicted_pin_is_not_retried_immediately() {
        for (full, pending) in [(true, 0), (false, 1)] {
            let mut difference = Difference::default();
            difference.set_desired(key(1), Some(endpoint(1)));
            difference.set_held(key(1), Some(endpoint(1)), false);
            difference.set_held(key(1), None, full);
            assert_eq!(difference.pending(), pending);
            assert_eq!(difference.has_deferred(), full);
        }
    }

    #[test]
    fn namespace_beyond_its_share_leaves_the_table_to_others() {
        let mut difference = Difference::default();
        let count = u32::try_from(GUARANTEED_PINS).expect("fits");
        for number in 0..count {
            difference.set_desired(key(number), Some(endpoint(1)));
            difference.set_held(key(number), Some(endpoint(1)), false);
        }
        let pools = [
            ("greedy", PoolNumber(1)),
            ("greedy", PoolNumber(2)),
            ("other", PoolNumber(3)),
        ];
        let [queued, later, other] = pools.map(|(_, pool)| PinKey { pool, ..key(count) });
        difference.set_desired(queued, Some(endpoint(1)));
        difference.divide(0, pools.into_iter().take(2));
        assert!(!difference.has_deferred(), "the only namespace may fill the table");

        difference.divide(100, pools.into_iter());
        for changed in [key(0), later, other] {
            difference.set_desired(changed, Some(endpoint(2)));
        }
        difference.retry_deferred(100);
        assert_eq!(
            taken(&mut difference),
            [key(0), other].map(|key| (key, Some(endpoint(2))))
        );
        assert!(difference.is_settled(&queued) && difference.is_settled(&later));

        difference.divide(Pins::MOST / 2, pools.into_iter());
        difference.retry_deferred(100);
        assert_eq!(
            taken(&mut difference),
            [(queued, Some(endpoint(1))), (later, Some(endpoint(2)))]
        );
    }

    #[test]
    fn no_key_starves() {
        let mut difference = Difference::default();
        let count = u32::try_from(PinBatch::CHANGES).expect("fits");
        for number in 0..count + 10 {
            difference.set_desired(key(number), Some(endpoint(1)));
        }
        let first = taken(&mut difference);
        assert_eq!(first.len(), PinBatch::CHANGES);
        for (key, _) in &first {
            difference.set_held(*key, Some(endpoint(1)), false);
        }
        difference.complete();
        // The first keys change again before the last have been proposed.
        for number in 0..count {
            difference.set_desired(key(number), Some(endpoint(2)));
        }
        let second = taken(&mut difference);
        let last: Vec<PinKey> = (count..count + 10).map(key).collect();
        assert_eq!(second.iter().take(10).map(|(key, _)| *key).collect::<Vec<_>>(), last);
        assert_eq!(second.len(), PinBatch::CHANGES);
    }
}
