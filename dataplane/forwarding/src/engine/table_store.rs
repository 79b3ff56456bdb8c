//! The tables and ACLs that the program has, and their places in its array.
//!
//! A table never changes. A listener moves to another one, and the unused table is retired and cleared later. Pools with equal layouts
//! share a table. Building and clearing are slow, so callers do both without the engine's lock where they can, with a [`Batch`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use aya::maps::MapError;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{Pool, PoolId, SourceFilter};

use super::listeners::reach;
use super::services::{Service, Services};
use super::{Engine, Inputs, Program};
use crate::abi::MAX_TABLES;
use crate::kernel::{Chunk, TableArray};
use crate::tables::{self, Layout, LocalView};

/// A pool, and whether the family is IPv4.
type PoolKey = (PoolNumber, bool);

/// A filter with the index of its table.
type Acl = (Arc<SourceFilter>, u32);

/// Endpoints that fail this node's checks.
pub(crate) type Avoided = BTreeSet<(PoolId, SocketAddr)>;

#[derive(Default)]
pub(super) struct TableStore {
    pools: BTreeMap<PoolKey, (Arc<Pool>, LocalView, u32)>,
    /// Each with a pool, which keeps the Maglev tables that the layout names.
    by_layout: BTreeMap<Layout, (u32, Arc<Pool>)>,
    acls: BTreeMap<SocketKey, Acl>,
    /// Unused, but not yet cleared.
    retired: Vec<u32>,
    free: Vec<u32>,
    last_index: u32,
}

/// Tables to write, at indexes that are reserved until the batch is given to [`Engine::finish_tables`].
pub(crate) struct Batch {
    array: TableArray,
    pools: BTreeMap<Layout, (u32, Arc<Pool>)>,
    acls: Vec<(SocketKey, Acl, Vec<Chunk>)>,
    cleared: Vec<u32>,
    is_written: bool,
}

impl Batch {
    fn new(program: &Program) -> Batch {
        Batch {
            array: program.kernel.tables.clone(),
            pools: BTreeMap::new(),
            acls: Vec::new(),
            cleared: Vec::new(),
            is_written: false,
        }
    }

    pub(crate) fn write(&mut self) -> Result<(), MapError> {
        let pools = (self.pools.iter()).map(|(layout, (index, pool))| (*index, layout.encode(pool)));
        let acls = (self.acls.iter_mut()).map(|(_, (_, index), chunks)| (*index, std::mem::take(chunks)));
        let cleared = self.cleared.iter().map(|index| (*index, tables::empty()));
        self.array.write(pools.chain(acls).chain(cleared))?;
        self.is_written = true;
        Ok(())
    }
}

fn pool_key(service: &Service, pool: &Pool) -> PoolKey {
    (pool.number, service.address.is_ipv4())
}

/// Routes in mode Auto have a table even while they are proxied, so that they can all switch at once.
fn with_tables(services: &Services) -> impl Iterator<Item = (&Service, &Arc<Pool>)> {
    services.forwardable().filter(|(service, _)| !service.starts_in_proxy)
}

impl TableStore {
    /// Writes the tables and ACLs that the plan needs and the program lacks.
    pub(super) fn update(&mut self, program: &mut Program, inputs: &Inputs) -> Result<(), MapError> {
        let (mut batch, mut changed, mut wanted) = (Batch::new(program), Vec::new(), BTreeSet::new());
        for (service, pool) in inputs.services.iter().flat_map(with_tables) {
            let (key, view) = (
                pool_key(service, pool),
                reach(&mut program.routes, inputs, &inputs.avoided, service, pool),
            );
            let known = self.pools.get(&key);
            if wanted.insert(key) && !known.is_some_and(|(known, known_view, _)| known == pool && *known_view == view) {
                let index = self.index_of(&mut batch, pool, &view);
                changed.push((key, (Arc::clone(pool), view, index)));
            }
            let nobody =
                || (inputs.is_firewalled(service)).then(|| Arc::new(SourceFilter::new(false, std::iter::empty())));
            // Without an ACL that admits nobody, the packets would go on to the host's own service on that port.
            self.add_acl(
                &mut batch,
                service,
                service.settings.guard.sources.clone().or_else(nobody),
            );
        }
        let result = batch.write();
        self.finish(batch);
        result?;
        self.pools.retain(|key, _| wanted.contains(key));
        self.pools.extend(changed);
        Ok(())
    }

    pub(super) fn table(&self, service: &Service, pool: &Pool) -> u32 {
        self.pools.get(&pool_key(service, pool)).map_or(0, |(.., index)| *index)
    }

    /// 0 without an ACL.
    pub(super) fn acl(&self, inputs: &Inputs, service: &Service) -> u32 {
        let is_needed = service.settings.guard.sources.is_some() || inputs.is_firewalled(service);
        let acl = self.acls.get(&service.names.socket).filter(|_| is_needed);
        acl.map_or(0, |(_, index)| *index)
    }

    /// Call this once the program's listeners refer to the current tables.
    pub(super) fn retire_unused(&mut self, inputs: &Inputs) {
        let acls = (inputs.services.iter().flat_map(with_tables)).map(|(service, _)| self.acl(inputs, service));
        let used = BTreeSet::from_iter(self.pools.values().map(|(.., index)| *index).chain(acls));
        let mut keep = |index: u32| {
            self.retired.extend((!used.contains(&index)).then_some(index));
            used.contains(&index)
        };
        self.by_layout.retain(|_, (index, _)| keep(*index));
        self.acls.retain(|_, (_, index)| keep(*index));
    }

    fn index_of(&mut self, batch: &mut Batch, pool: &Arc<Pool>, view: &LocalView) -> u32 {
        let layout = tables::of_pool(pool, view);
        if let Some((index, _)) = self.by_layout.get(&layout) {
            return *index;
        }
        let entry = batch.pools.entry(layout);
        entry.or_insert_with(|| (self.allocate(), Arc::clone(pool))).0
    }

    /// An ACL is replaced in its place, since nothing shares it.
    fn add_acl(&mut self, batch: &mut Batch, service: &Service, filter: Option<Arc<SourceFilter>>) {
        let Some(filter) = filter else { return };
        let index = match self.acls.get(&service.names.socket) {
            Some((known, _)) if *known == filter => return,
            Some((_, index)) => *index,
            None => self.allocate(),
        };
        let chunks = tables::of_acl(&filter, service.address.is_ipv4());
        batch.acls.push((service.names.socket, (filter, index), chunks));
    }

    fn allocate(&mut self) -> u32 {
        let is_full = self.last_index + 1 >= MAX_TABLES;
        let reused = self.free.pop().or_else(|| self.retired.pop_if(|_| is_full));
        reused.unwrap_or_else(|| {
            self.last_index += 1;
            self.last_index
        })
    }

    fn finish(&mut self, batch: Batch) {
        for (layout, (index, pool)) in batch.pools {
            // Another caller may have built the same table meanwhile.
            if !batch.is_written || self.by_layout.contains_key(&layout) {
                self.retired.push(index);
            } else {
                self.by_layout.insert(layout, (index, pool));
            }
        }
        for (socket, acl, _) in batch.acls {
            if batch.is_written {
                self.acls.insert(socket, acl);
            } else if !self.acls.contains_key(&socket) {
                self.retired.push(acl.1);
            }
        }
        self.free.extend(batch.cleared);
    }
}

impl Engine {
    /// The tables that the program would lack with other services, or with other avoided endpoints.
    pub(crate) fn missing_tables(&mut self, services: Option<&Services>, avoided: Option<&Avoided>) -> Option<Batch> {
        let (running, inputs) = (
            self.running.as_mut().filter(|running| running.has_table())?,
            &self.inputs,
        );
        let (store, mut batch) = (&mut running.tables, Batch::new(&running.program));
        let avoided = avoided.unwrap_or(&inputs.avoided);
        let affected = BTreeSet::from_iter(avoided.symmetric_difference(&inputs.avoided).map(|(pool, _)| pool));
        for (service, pool) in with_tables(services.or(inputs.services.as_ref())?) {
            let known = store.pools.get(&pool_key(service, pool));
            if affected.contains(&pool.id) || known.is_none_or(|(known, ..)| known != pool) {
                let view = reach(&mut running.program.routes, inputs, avoided, service, pool);
                store.index_of(&mut batch, pool, &view);
            }
        }
        Some(batch)
    }

    /// Clearing them frees their memory.
    pub(crate) fn retired_tables(&mut self) -> Option<Batch> {
        let running = self
            .running
            .as_mut()
            .filter(|running| !running.tables.retired.is_empty())?;
        Some(Batch {
            cleared: std::mem::take(&mut running.tables.retired),
            ..Batch::new(&running.program)
        })
    }

    /// The next reconciliation retires the tables that it does not use, and builds again those that could not be written.
    pub(crate) fn finish_tables(&mut self, batch: Batch) {
        if let Some(running) = &mut self.running {
            running.tables.finish(batch);
        }
    }
}
