//! Allocates a Gateway's listener slots to its ListenerSets.
//!
//! A Gateway has `State::MERGED_LISTENERS` slots. Its own listeners come first, then those of allowed ListenerSets, by
//! age and spec order (GEP-1713). Invalid listeners take a slot too, because validity depends on other objects and the
//! allocation must not.

use std::collections::BTreeMap;
use std::sync::Arc;

use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;

use super::{Index, Precedence};

/// A ListenerSet as a part of its Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MergedSet {
    /// The set's precedence among the Gateway's sets.
    pub precedence: Precedence,
    /// How many listeners it has.
    pub listeners: usize,
}

/// The listener slots that ListenerSets use in one Gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ListenerSlots {
    /// Listeners of all sets together.
    wanted: usize,
    /// The number of slots of each set; sets with none are omitted.
    taken: Arc<BTreeMap<ObjectKey, usize>>,
}

impl Index {
    /// The number of a ListenerSet's leading listeners that have a slot; `None` if no Gateway allows the set.
    pub(crate) fn slots_of(&self, set: &ObjectKey) -> Option<usize> {
        let (gateway, _) = self.merged_sets.get(set)?;
        let slots = self.slots.get(gateway);
        Some(slots.and_then(|slots| slots.taken.get(set)).copied().unwrap_or(0))
    }

    /// The number of listeners without a slot.
    pub fn listeners_beyond(&self) -> usize {
        let slots = self.slots.values();
        slots
            .map(|slots| slots.wanted.saturating_sub(slots.taken.values().sum()))
            .sum()
    }

    /// Records which Gateway allows a ListenerSet, if any. Returns the Gateways whose slots must be
    /// [reallocated](Index::allocate_slots).
    pub fn set_merged(&mut self, set: &ObjectKey, merged: Option<(Name, MergedSet)>) -> Vec<Name> {
        let before = match &merged {
            Some(merged) => self.merged_sets.insert(set.clone(), merged.clone()),
            None => self.merged_sets.remove(set),
        };
        if before == merged {
            return Vec::new();
        }
        let mut concerned = Vec::new();
        if let Some((gateway, set)) = before {
            let slots = self.slots.entry(gateway.clone()).or_default();
            slots.wanted = slots.wanted.saturating_sub(set.listeners);
            self.merged_of_gateway.remove(gateway.clone(), set);
            concerned.push(gateway);
        }
        if let Some((gateway, set)) = merged {
            let slots = self.slots.entry(gateway.clone()).or_default();
            slots.wanted = slots.wanted.saturating_add(set.listeners);
            self.merged_of_gateway.insert(gateway.clone(), set);
            concerned.push(gateway);
        }
        concerned
    }

    /// Allocates a Gateway's `free` slots to its ListenerSets, and returns the sets whose count changed. Linear in the
    /// sets that get a slot.
    pub fn allocate_slots(&mut self, gateway: &Name, mut free: usize) -> Vec<ObjectKey> {
        let mut taken = BTreeMap::new();
        for set in self.merged_of_gateway.iter_of(gateway) {
            let slots = set.listeners.min(free);
            if slots == 0 {
                break;
            }
            free -= slots;
            taken.insert(set.precedence.key.clone(), slots);
        }
        let before = self.slots.get(gateway).cloned().unwrap_or_default();
        let gone = before.taken.keys().filter(|set| !taken.contains_key(*set));
        let differs = |(set, slots): &(&ObjectKey, &usize)| before.taken.get(*set) != Some(*slots);
        let changed = taken.iter().filter(differs).map(|(set, _)| set);
        let changed = gone.chain(changed).cloned().collect();
        if before.wanted == 0 {
            self.slots.remove(gateway);
        } else {
            let taken = Arc::new(taken);
            self.slots.insert(gateway.clone(), ListenerSlots { taken, ..before });
        }
        changed
    }
}
