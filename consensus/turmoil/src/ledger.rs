//! Tracks acknowledged writes, and reads that miss them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use guideway_resources::{ObjectKey, Kind};
use guideway_state::State;

/// Shared by all nodes. Each write makes an object with a name of its own.
#[derive(Debug, Default)]
pub(crate) struct Ledger(Mutex<Book>);

#[derive(Debug, Default)]
struct Book {
    acknowledged: BTreeSet<String>,
    unknown: u64,
    reads: u64,
    missed: Vec<String>,
    is_closed: bool,
}

impl Ledger {
    pub(crate) fn wrote(&self, name: String) {
        self.book().acknowledged.insert(name);
    }

    /// Counts a write with an unknown outcome.
    pub(crate) fn lost_sight(&self) {
        self.book().unknown += 1;
    }

    /// The writes that a read starting now must see.
    pub(crate) fn acknowledged(&self) -> BTreeSet<String> {
        self.book().acknowledged.clone()
    }

    /// Checks that a read's state contains the writes in `least`.
    pub(crate) fn read(&self, node: &str, least: &BTreeSet<String>, state: &State) {
        let missing: Vec<&String> = least.iter().filter(|name| !has(state, name)).collect();
        let mut book = self.book();
        book.reads += 1;
        if let Some(first) = missing.first() {
            let count = missing.len();
            book.missed.push(format!(
                "a read at {node} misses {count} acknowledged writes, {first} first"
            ));
        }
    }

    /// Stops the workload.
    pub(crate) fn close(&self) {
        self.book().is_closed = true;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.book().is_closed
    }

    /// Descriptions of the stale reads.
    pub(crate) fn missed(&self) -> Vec<String> {
        self.book().missed.clone()
    }

    pub(crate) fn summary(&self, seed: u64, faults: &BTreeMap<String, u64>, is_ok: bool) -> String {
        let book = self.book();
        let faults: Vec<String> = faults
            .iter()
            .map(|(name, count)| format!("\"{name}\":{count}"))
            .collect();
        format!(
            "{{\"seed\":{seed},\"writes\":{},\"reads\":{},\"unknown\":{},\"faults\":{{{}}},\"verdict\":\"{}\"}}",
            book.acknowledged.len(),
            book.reads,
            book.unknown,
            faults.join(","),
            if is_ok { "ok" } else { "violated" }
        )
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a write is in a state.
pub(crate) fn has(state: &State, name: &str) -> bool {
    let key = ObjectKey {
        kind: Kind::Namespace,
        namespace: String::new(),
        name: name.to_owned(),
    };
    state.get(&key).is_some()
}
