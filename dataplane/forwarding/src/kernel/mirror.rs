//! A BPF hash map whose entries only user space adds and removes, with a copy of its contents.

use std::collections::BTreeMap;

use aya::Pod;
use aya::maps::{Map, MapData, MapError};

pub(crate) struct Mirror<K, V> {
    map: aya::maps::HashMap<MapData, K, V>,
    contents: BTreeMap<K, V>,
}

impl<K: Pod + Ord, V: Pod + PartialEq> Mirror<K, V> {
    pub(super) fn new(map: Map) -> Result<Mirror<K, V>, MapError> {
        Ok(Mirror {
            map: map.try_into()?,
            contents: BTreeMap::new(),
        })
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.contents.get(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.contents.keys()
    }

    /// The value in the kernel, for a map whose values the program changes.
    pub(crate) fn read(&self, key: &K) -> Option<V> {
        self.map.get(key, 0).ok()
    }

    /// Sets or removes an entry, with a system call only if that changes it.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) -> Result<(), MapError> {
        match value {
            _ if self.contents.get(&key) == value.as_ref() => {}
            Some(value) => {
                self.map.insert(&key, &value, 0)?;
                self.contents.insert(key, value);
            }
            None => {
                self.map.remove(&key)?;
                self.contents.remove(&key);
            }
        }
        Ok(())
    }

    /// Makes the map equal to `wanted`.
    pub(crate) fn replace(&mut self, wanted: BTreeMap<K, V>) -> Result<(), MapError> {
        self.replace_where(wanted, |_| true)
    }

    /// The same for the part of the map whose keys are `selected`.
    pub(crate) fn replace_where(
        &mut self,
        wanted: BTreeMap<K, V>,
        selected: impl Fn(&K) -> bool,
    ) -> Result<(), MapError> {
        let keys = self.contents.keys().copied();
        let gone: Vec<K> = keys.filter(|key| selected(key) && !wanted.contains_key(key)).collect();
        gone.into_iter().try_for_each(|key| self.set(key, None))?;
        wanted
            .into_iter()
            .try_for_each(|(key, value)| self.set(key, Some(value)))
    }
}
