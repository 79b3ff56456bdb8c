//! The array of tables, which threads can write without the engine's lock.

use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread;

use aya::maps::{Array, ArrayOfMaps, Map, MapData, MapError};

use super::Chunk;

/// `BPF_F_INNER_MAP`: the tables may differ in length.
const INNER_MAP: u32 = 1 << 12;
/// The kernel waits for an RCU grace period after each write to the array, which takes milliseconds. This many writes share one.
const AT_ONCE: usize = 32;

type Table = Array<MapData, Chunk>;

#[derive(Clone)]
pub(crate) struct TableArray(Arc<MapData>);

impl TableArray {
    pub(super) fn new(map: Map) -> Option<TableArray> {
        let Map::ArrayOfMaps(data) = map else { return None };
        Some(TableArray(Arc::new(data)))
    }

    /// Replaces the tables at these indexes. When it returns, no packet uses the previous ones.
    pub(crate) fn write(&self, tables: impl IntoIterator<Item = (u32, Vec<Chunk>)>) -> Result<(), MapError> {
        let mut tables = tables.into_iter().map(|(index, chunks)| Ok((index, create(&chunks)?)));
        loop {
            let batch: Vec<(u32, Table)> = tables.by_ref().take(AT_ONCE).collect::<Result<_, MapError>>()?;
            let Some(((index, table), others)) = batch.split_first() else {
                return Ok(());
            };
            thread::scope(|scope| {
                let writers = Vec::from_iter(others.iter().map(|(index, table)| {
                    let writer = thread::Builder::new().name("forward-table".to_owned());
                    writer.spawn_scoped(scope, || self.set(*index, table))
                }));
                self.set(*index, table)?;
                (writers.into_iter()).try_for_each(|writer| writer?.join().expect("writing a map does not panic"))
            })?;
        }
    }

    fn set(&self, index: u32, table: &Table) -> Result<(), MapError> {
        // Aya writes only through an exclusive reference.
        let own = MapData::from_fd(self.0.fd().as_fd().try_clone_to_owned()?)?;
        ArrayOfMaps::<MapData, Table>::try_from(Map::ArrayOfMaps(own))?.set(index, table, 0)
    }
}

fn create(chunks: &[Chunk]) -> Result<Table, MapError> {
    let mut table = Table::create(u32::try_from(chunks.len()).unwrap_or(u32::MAX), INNER_MAP)?;
    for (chunk, place) in chunks.iter().zip(0..) {
        table.set(place, chunk, 0)?;
    }
    Ok(table)
}
