//! The file stays bounded however much is written and purged.
//!
//! `GUIDEWAY_SOAK_ENTRIES` sets how many entries are written; a million is the long form.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};

use super::Store;
use crate::runtime::raft_types::{Entry, EntryPayload, LeaderId, LogId, Payload, SnapshotMeta};

const ENTRIES: u64 = 100_000;
/// Entries that are kept behind the last purge.
const KEPT: u64 = 5_000;
/// Entries between two purges, each after a snapshot.
const ROUND: u64 = 5_000;
const BATCH: u64 = 50;
const LENGTH: usize = 600;

/// Five times the maximum live data: the unpurged entries and two snapshots.
const LIMIT: u64 = 64 << 20;

fn entry(index: u64) -> Entry {
    let leader_id = LeaderId { term: 1, node_id: 1 };
    Entry {
        log_id: LogId { leader_id, index },
        payload: EntryPayload::Normal(Payload(Bytes::from(vec![index.to_le_bytes()[0]; LENGTH]))),
    }
}

fn size(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path)
        .expect("a directory")
        .map(|entry| entry.expect("an entry"));
    entries
        .map(|entry| match entry.metadata().expect("exists") {
            dir if dir.is_dir() => size(&entry.path()),
            file => file.len(),
        })
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_space_is_reused() {
    let entries = std::env::var("GUIDEWAY_SOAK_ENTRIES");
    let entries = entries.map_or(ENTRIES, |entries| entries.parse().expect("a number of entries"));
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = Store::open(dir.path(), true).expect("a new store");
    let mut largest = 0;
    for start in (0..entries).step_by(usize::try_from(BATCH).expect("small")) {
        store
            .log
            .blocking_append((start..start + BATCH).map(entry))
            .await
            .expect("appended");
        let next = start + BATCH;
        if next.is_multiple_of(ROUND) && next > KEPT {
            let upto = entry(next - KEPT).log_id;
            let mut snapshot = store.snapshots.begin().expect("begun");
            for _ in 0..8 {
                snapshot.push_record(&[7; 100_000]).expect("written");
            }
            let meta = SnapshotMeta {
                last_log_id: Some(upto),
                ..SnapshotMeta::default()
            };
            store
                .snapshots
                .publish(&meta, &snapshot.finish().expect("finished"))
                .expect("published");
            store.log.purge(upto).await.expect("purged");
            largest = size(dir.path()).max(largest);
        }
    }
    let log = Arc::clone(&store.log.shared);
    // The last purge may be in progress when it is closed; those before it are done.
    tokio::task::spawn_blocking(move || store.close())
        .await
        .expect("no panic");
    let bytes = log.bytes.load(Ordering::Relaxed);
    assert!(bytes < 3 * KEPT * 700, "{bytes} bytes of log are kept");
    eprintln!("{entries} entries written and purged: {} MiB at most", largest >> 20);
    assert!(largest < LIMIT, "the store has grown to {largest} bytes");
    let store = Store::open(dir.path(), false).expect("valid");
    tokio::task::spawn_blocking(move || store.close())
        .await
        .expect("no panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_writer_still_deletes_purged_entries() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut store = Store::open(dir.path(), true).expect("a new store");
    let log = &mut store.log;
    log.blocking_append((0..ROUND).map(entry)).await.expect("appended");
    let one_round = log.bytes();
    log.purge(entry(ROUND - 1).log_id).await.expect("purged");
    for start in (ROUND..2 * ROUND).step_by(usize::try_from(BATCH).expect("small")) {
        let entries = (start..start + BATCH).map(entry);
        log.append(entries, IOFlushed::noop()).await.expect("queued");
    }
    // The first may be written together with the others; the second only after as many were removed as were written.
    for index in [2 * ROUND, 2 * ROUND + 1] {
        log.blocking_append([entry(index)]).await.expect("appended");
    }
    let bytes = log.bytes();
    assert!(bytes < one_round + one_round / 20, "{bytes} bytes, {one_round} a round");
    tokio::task::spawn_blocking(move || store.close())
        .await
        .expect("no panic");
}
