//! The next hop toward each endpoint. Every CPU caches some (`bpf/fast_path.h`), so each change raises a version.

use std::collections::BTreeMap;

use aya::maps::{Array, Map, MapData, MapError};

use super::Mirror;
use crate::abi::{Address, Hop};

pub(crate) struct Hops {
    map: Mirror<Address, Hop>,
    version: Array<MapData, u64>,
}

impl Hops {
    pub(super) fn new(map: Map, version: Map) -> Result<Hops, MapError> {
        Ok(Hops {
            map: Mirror::new(map)?,
            version: version.try_into()?,
        })
    }

    pub(crate) fn get(&self, endpoint: &Address) -> Option<&Hop> {
        self.map.get(endpoint)
    }

    pub(crate) fn set(&mut self, endpoint: Address, hop: Option<Hop>) -> Result<(), MapError> {
        if self.get(&endpoint) == hop.as_ref() {
            return Ok(());
        }
        self.map.set(endpoint, hop).and(self.raise_version())
    }

    pub(crate) fn replace(&mut self, wanted: BTreeMap<Address, Hop>) -> Result<(), MapError> {
        self.map.replace(wanted).and(self.raise_version())
    }

    fn raise_version(&mut self) -> Result<(), MapError> {
        self.version.set(0, &(self.version.get(&0, 0)? + 1), 0)
    }
}
