//! The idle entries of a bounded table. A full table evicts from the namespace with the most, so that long timeouts in
//! one namespace do not displace the entries of another.

use std::collections::{BTreeMap, BTreeSet};

use guideway_maglev::Seed;

/// A hash of a namespace's name. Two that collide have one share together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NamespaceId(u32);

/// The slots of each namespace's idle entries, ordered by their expiry `T`.
#[derive(Debug)]
pub(super) struct IdleEntries<T> {
    by_namespace: BTreeMap<NamespaceId, BTreeSet<(T, u32)>>,
    len: usize,
}

impl NamespaceId {
    pub(crate) fn of(namespace: &str) -> NamespaceId {
        let hash = guideway_maglev::hash(Seed([0; 16]), namespace.as_bytes());
        NamespaceId(u32::try_from(hash >> 32).unwrap_or(0))
    }
}

impl<T: Copy + Ord> IdleEntries<T> {
    pub(super) fn new() -> IdleEntries<T> {
        IdleEntries {
            by_namespace: BTreeMap::new(),
            len: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, namespace: NamespaceId, expiry: T, slot: u32) {
        self.len += usize::from(self.by_namespace.entry(namespace).or_default().insert((expiry, slot)));
    }

    pub(super) fn remove(&mut self, namespace: NamespaceId, expiry: T, slot: u32) {
        if let Some(entries) = self.by_namespace.get_mut(&namespace) {
            self.len -= usize::from(entries.remove(&(expiry, slot)));
        }
    }

    /// The entry to evict: of the namespace with the most, the one that expires first.
    pub(super) fn victim(&self) -> Option<u32> {
        let largest = self.by_namespace.values().max_by_key(|entries| entries.len())?;
        largest.first().map(|(_, slot)| *slot)
    }

    /// Up to `most` expired entries, for the caller to remove. Forgets the namespaces without entries.
    pub(super) fn expired(&mut self, now: T, most: usize) -> Vec<u32> {
        self.by_namespace.retain(|_, entries| !entries.is_empty());
        let each = self.by_namespace.values();
        let expired = each.flat_map(|entries| entries.range(..=(now, u32::MAX)));
        expired.map(|(_, slot)| *slot).take(most).collect()
    }
}
