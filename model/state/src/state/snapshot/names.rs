//! Snapshot records for DNS removal votes and departed addresses.

use std::collections::BTreeMap;

use guideway_plan::node::NodeId;
use serde::{Deserialize, Serialize};

use super::{Record, Shift};
use crate::naming::{Departed, DownVote};
use crate::state::State;
use crate::state::names::NameRecord;

/// The state of one DNS name, apart from its addresses.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NameEntry {
    name: String,
    objections: Vec<(NodeId, DownVote)>,
    departed: Vec<Departed>,
}

impl NameEntry {
    pub(super) fn shift(&mut self, shift: Shift) {
        shift.apply(self.departed.iter_mut().map(|departed| &mut departed.until));
    }
}

/// Lazily encodes the records of `state`.
pub(super) fn records(state: &State) -> impl Iterator<Item = Record> + Send + use<> {
    let records = state.names.records().clone().into_iter();
    records.map(|(name, record)| {
        Record::Name(NameEntry {
            name,
            objections: record.objections.into_iter().collect(),
            departed: record.departed,
        })
    })
}

/// Collects this section's records while a snapshot is read.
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
