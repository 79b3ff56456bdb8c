//! The program's copy of the Bans (`bpf/bans.h`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::maps::{Map, MapData, MapError};
use guideway_plan::ban::{BanScope, BanTable};
use guideway_plan::plan::ListenerName;
use guideway_plan::values::BanGateway;

use super::Mirror;
use super::routes::key;
use crate::abi;

/// The scope of the Bans that name no Gateway.
const ALL_GATEWAYS: u32 = 0;

pub(crate) struct BanTrie {
    map: LpmTrie<MapData, abi::Route, u8>,
    /// The keys in `map`: prefix length and data.
    contents: BTreeSet<(u32, abi::Route)>,
    /// The table that `map` equals; `None` after a failed write.
    written: Option<Arc<BanTable>>,
    /// A Gateway keeps its scope while Bans name it, so that its entries stay in place.
    scopes: BTreeMap<BanGateway, u32>,
    last_scope: u32,
    /// By listener ID.
    listeners: Mirror<u32, u32>,
}

impl BanTrie {
    pub(super) fn new(map: Map, listeners: Map) -> Result<BanTrie, MapError> {
        Ok(BanTrie {
            map: map.try_into()?,
            contents: BTreeSet::new(),
            written: None,
            scopes: BTreeMap::new(),
            last_scope: ALL_GATEWAYS,
            listeners: Mirror::new(listeners)?,
        })
    }

    /// Makes the maps equal to `table`, for the listeners with these IDs. Only what has changed costs a system call.
    pub(crate) fn replace(
        &mut self,
        table: &Arc<BanTable>,
        listeners: &BTreeMap<Arc<ListenerName>, u32>,
    ) -> Result<(), MapError> {
        if !self.written.take().is_some_and(|written| Arc::ptr_eq(&written, table)) {
            self.number_scopes(table);
            self.write_entries(table)?;
        }
        self.written = Some(Arc::clone(table));
        let scoped = (listeners.iter()).filter_map(|(name, id)| Some((*id, self.number(table.scope_of(name)?))));
        self.listeners.replace(scoped.collect())
    }

    fn number_scopes(&mut self, table: &BanTable) {
        let before = std::mem::take(&mut self.scopes);
        for gateway in table.scopes().filter_map(|scope| scope.gateway.as_ref()) {
            let number = before.get(gateway).copied().unwrap_or_else(|| {
                self.last_scope = self.last_scope.wrapping_add(1).max(ALL_GATEWAYS + 1);
                self.last_scope
            });
            self.scopes.insert(gateway.clone(), number);
        }
    }

    fn number(&self, scope: &BanScope) -> u32 {
        let number = scope.gateway.as_ref().and_then(|gateway| self.scopes.get(gateway));
        number.copied().unwrap_or(ALL_GATEWAYS)
    }

    /// Adds before it removes, so that a client that both tables ban is never admitted.
    fn write_entries(&mut self, table: &BanTable) -> Result<(), MapError> {
        let keys = table.scopes().flat_map(|scope| {
            let number = self.number(scope);
            let networks = scope.networks.iter().map(|network| network.parts());
            networks.map(move |(address, prefix)| key(number, address, prefix))
        });
        let wanted: BTreeSet<(u32, abi::Route)> = keys.collect();
        let added: Vec<_> = wanted.difference(&self.contents).copied().collect();
        let gone: Vec<_> = self.contents.difference(&wanted).copied().collect();
        for (length, data) in added {
            self.map.insert(&Key::new(length, data), &1, 0)?;
            self.contents.insert((length, data));
        }
        for (length, data) in gone {
            self.map.remove(&Key::new(length, data))?;
            self.contents.remove(&(length, data));
        }
        Ok(())
    }
}
