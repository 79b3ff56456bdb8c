//! What nodes object to about DNS names, and addresses that have departed, in snapshots.

use std::collections::BTreeMap;

use guideway_plan::node::NodeId;
use serde::{Deserialize, Serialize};

use super::Record;
use crate::naming::{Departed, Objection};
use crate::state::State;
use crate::state::names::NameRecord;

/// What is known of one name besides its addresses.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NameEntry {
    name: String,
    objections: Vec<(NodeId, Objection)>,
    departed: Vec<Departed>,
}

/// The records of `state`, made as they are taken.
pub(super) fn records(state: &State) -> impl Iterator<Item = Record> + Send + use<> {
    let records = state.names.records.clone().into_iter();
    records.map(|(name, record)| {
        Record::Name(NameEntry {
            name,
            objections: record.objections.into_iter().collect(),
            departed: record.departed,
        })
    })
}

/// Puts the records together again.
#[derive(Default)]
pub(super) struct NamesReader {
    records: BTreeMap<String, NameRecord>,
}

impl NamesReader {
    pub(super) fn take(&mut self, entry: NameEntry) {
        let record = NameRecord {
            objections: entry.objections.into_iter().collect(),
            departed: entry.departed,
        };
        self.records.insert(entry.name, record);
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn finish(self, state: &mut State) {
        state.names.restore(self.records);
    }
}
