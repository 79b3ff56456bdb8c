//! Keeps the store small: purges the log by bytes, and compacts the database.
//!
//! One task, [`run`], runs on every node. It owns nothing and ends when the node stops.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::raft::context::{Context, blocking};
use crate::raft::instance::Running;
use crate::raft::state_machine::SnapshotPressure;

const INTERVAL: Duration = Duration::from_secs(1);

/// The database is compacted once this much, and an eighth of what it holds, has been removed.
const MIN_REMOVED_BYTES: u64 = 4 << 20;

/// The pause after a compaction: at least this long, and this many times as long as it took.
const MIN_PAUSE: Duration = Duration::from_secs(30);
const PAUSE_FACTOR: u32 = 20;

pub(crate) async fn run(context: Arc<Context>, pressure: Arc<SnapshotPressure>) {
    let mut stopping = context.shutdown.subscribe();
    // A compaction can take longer than the log needs to fill.
    tokio::select! {
        _ = stopping.wait_for(|stopping| *stopping) => {}
        () = purge(&context, &pressure) => {}
        () = compact(&context) => {}
    }
}

/// openraft keeps a number of entries before each snapshot, however large they are.
async fn purge(context: &Context, pressure: &SnapshotPressure) {
    let (mut snapshot, mut last_unwanted) = (None, None);
    while !context.shutdown.pause(INTERVAL).await {
        let Some(running) = context.raft.running() else {
            continue;
        };
        let Some((index, bytes)) = running.snapshots.extent() else {
            continue;
        };
        if snapshot != Some(index) {
            let (log, kept) = (running.log.clone(), pressure.kept_bytes(bytes));
            // A store that cannot be read fails its next write, and is reopened.
            let Ok(Ok(found)) = blocking(move || log.last_index_beyond(index, kept)).await else {
                continue;
            };
            (snapshot, last_unwanted) = (Some(index), found);
        }
        // The request is repeated, because openraft ignores it until it has learned of the snapshot.
        if let Some(index) = last_unwanted.filter(|index| running.log.purged() < Some(*index)) {
            running.raft.trigger().purge_log(index).await.ok();
        }
    }
}

async fn compact(context: &Context) {
    let mut pause = MIN_PAUSE;
    while !context.shutdown.pause(pause).await {
        pause = INTERVAL;
        let Some(running) = context.raft.running().filter(|running| is_due(context, running)) else {
            continue;
        };
        let (began, log) = (Instant::now(), running.log);
        match blocking(move || log.compact()).await {
            Ok(Ok(())) => tracing::debug!(took = ?began.elapsed(), "compacted the store"),
            Ok(Err(error)) => tracing::warn!(%error, "failed to compact the store; retrying later"),
            Err(_) => return,
        }
        pause = MIN_PAUSE.max(PAUSE_FACTOR * began.elapsed());
    }
}

fn is_due(context: &Context, running: &Running) -> bool {
    let live = running.log.bytes() + running.snapshots.extent().map_or(0, |(_, bytes)| bytes);
    let space = context.space.report();
    // The copy must not be what fills the disk.
    let has_room = space.free_bytes.saturating_sub(space.mark_bytes) >= 4 * (live + MIN_REMOVED_BYTES);
    has_room && running.log.removed_bytes() >= MIN_REMOVED_BYTES.max(live / 8)
}
