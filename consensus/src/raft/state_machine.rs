//! The state machine: [`State`] in memory, rebuilt from the snapshot and the log at every start.
//!
//! The applied state is published on a watch channel that outlives Raft. When Raft restarts after a store failure, the
//! last state stays published, and only a newer one replaces it.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt};
use guideway_state::state::Applied;
use guideway_state::{Outcome, State, wire};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::config::{Entries, as_written};
use crate::runtime::metrics;
use crate::runtime::raft_types::{Entry, EntryPayload, LogId, Payload, SnapshotMeta, StoredMembership, Types};
use crate::store::{Snapshots, StoredSnapshot};

type Snapshot = openraft::type_config::alias::SnapshotOf<Types, StoredSnapshot>;

/// Object changes after which a snapshot is due, however few bytes they take. A start replays them before any listener
/// opens, which is much slower than restoring the objects.
const REPLAYED_CHANGES: u64 = 512;
/// Such a snapshot waits for a pause this long, so that a bulk load causes one and not many.
const PAUSE: Duration = Duration::from_secs(1);
const LONGEST_WAIT_FOR_PAUSE: Duration = Duration::from_secs(60);

/// How long snapshot building runs before it yields the CPU. A relay thread that wakes on the same core might otherwise
/// wait milliseconds for the next scheduler tick, and snapshots are not urgent.
const SNAPSHOT_TIME_SLICE: Duration = Duration::from_micros(400);

/// Bytes of log that are worth a snapshot, however small the state is. sled keeps most of the log in memory.
const MIN_LOG_BYTES: u64 = 8 << 20;
/// Bytes of log that stay before a snapshot, however small the state is.
const MIN_KEPT_BYTES: u64 = 1 << 20;

/// An entry of this size takes milliseconds to apply, and so leaves the threads of Raft and the transport.
const LARGE_ENTRY_BYTES: usize = 32 << 10;

/// Maximum entries applied before the state is published and proposers get their results.
const APPLY_SLICE: usize = 256;

/// The state machine of one node.
pub(crate) struct StateMachine {
    state: Arc<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<Snapshots>,
    published: Arc<watch::Sender<Applied>>,
    pressure: Arc<SnapshotPressure>,
    bytes_since_snapshot: u64,
    /// Whether a `Finalize` was applied since the state was last published.
    is_snapshot_due: bool,
    /// The state's revision in the last snapshot.
    snapshot_revision: u64,
    entries: Entries,
}

/// Signals when a snapshot is due.
#[derive(Debug)]
pub(crate) struct SnapshotPressure {
    limit: u64,
    due: Notify,
    /// Object changes that a start would replay.
    changes: watch::Sender<u64>,
}

/// The state at one index, shared copy-on-write with the live state.
pub(crate) struct SnapshotBuilder {
    state: Arc<State>,
    meta: SnapshotMeta,
    snapshots: Arc<Snapshots>,
}

impl SnapshotPressure {
    /// The log stays within `limit` bytes.
    pub(crate) fn new(limit: u64) -> Arc<SnapshotPressure> {
        Arc::new(SnapshotPressure {
            limit,
            due: Notify::new(),
            changes: watch::Sender::new(0),
        })
    }

    /// Bytes of log that stay before a snapshot of this size. A follower that lags further gets the snapshot.
    pub(crate) fn kept_bytes(&self, snapshot_bytes: u64) -> u64 {
        (snapshot_bytes / 8).max(MIN_KEPT_BYTES).min(self.limit / 4)
    }

    /// Bytes of log after a snapshot of this size at which the next is due.
    fn threshold(&self, snapshot_bytes: u64) -> u64 {
        snapshot_bytes
            .max(MIN_LOG_BYTES)
            .min(self.limit - self.kept_bytes(snapshot_bytes))
    }

    /// Waits until a snapshot is due.
    pub(crate) async fn due(&self) {
        tokio::select! {
            () = self.due.notified() => {}
            () = self.many_changes() => {}
        }
        self.changes.send_replace(0);
    }

    /// Waits until many objects have changed, and then for a pause in the changes.
    async fn many_changes(&self) {
        let mut changes = self.changes.subscribe();
        changes
            .wait_for(|changes| *changes >= REPLAYED_CHANGES)
            .await
            .map(drop)
            .ok();
        let pause = async { while timeout(PAUSE, changes.changed()).await.is_ok() {} };
        timeout(LONGEST_WAIT_FOR_PAUSE, pause).await.ok();
    }
}

impl StateMachine {
    /// An empty machine; Raft fills it from `snapshots` and the log.
    pub(crate) fn new(
        snapshots: Arc<Snapshots>,
        published: Arc<watch::Sender<Applied>>,
        pressure: Arc<SnapshotPressure>,
    ) -> StateMachine {
        StateMachine {
            state: Arc::default(),
            applied: None,
            membership: StoredMembership::default(),
            snapshots,
            published,
            pressure,
            bytes_since_snapshot: 0,
            is_snapshot_due: false,
            snapshot_revision: 0,
            entries: as_written(),
        }
    }

    /// Sets the hook that entries pass through before they are applied.
    pub(crate) fn with_entry_hook(self, entries: Entries) -> StateMachine {
        StateMachine { entries, ..self }
    }

    async fn apply_entry(&mut self, entry: Entry) -> io::Result<Outcome> {
        let outcome = match entry.payload {
            EntryPayload::Blank => Outcome::Done,
            EntryPayload::Normal(Payload(bytes)) => {
                self.bytes_since_snapshot += bytes.len() as u64;
                let index = entry.log_id.index;
                if bytes.len() < LARGE_ENTRY_BYTES {
                    apply_proposal(&mut self.state, &self.entries, index, &bytes)?
                } else {
                    let (mut state, entries) = (self.state.clone(), self.entries.clone());
                    let work =
                        move || apply_proposal(&mut state, &entries, index, &bytes).map(|outcome| (state, outcome));
                    let (state, outcome) = tokio::task::spawn_blocking(work).await.map_err(io::Error::other)??;
                    self.state = state;
                    outcome
                }
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Outcome::Done
            }
        };
        self.applied = Some(entry.log_id);
        Ok(outcome)
    }

    /// Publishes the state, then sends the proposers their results.
    fn publish(&mut self, answers: &mut Vec<(ApplyResponder<Types>, Outcome)>) {
        let index = self.applied.map_or(0, |applied| applied.index);
        self.published.send_if_modified(|published| {
            let newer = published.index < index;
            if newer {
                *published = Applied {
                    index,
                    state: self.state.clone(),
                };
            }
            newer
        });
        for (responder, outcome) in answers.drain(..) {
            responder.send(outcome);
        }
        let changes = self.state.revision().saturating_sub(self.snapshot_revision);
        // A large state is not worth writing for few changes.
        let changes = if changes.saturating_mul(20) >= self.state.object_count() as u64 {
            changes
        } else {
            0
        };
        (self.pressure.changes).send_if_modified(|known| std::mem::replace(known, changes) != changes);
        let snapshot_bytes = self.snapshots.extent().map_or(0, |(_, bytes)| bytes);
        if std::mem::take(&mut self.is_snapshot_due)
            || self.bytes_since_snapshot >= self.pressure.threshold(snapshot_bytes)
        {
            self.bytes_since_snapshot = 0;
            self.pressure.due.notify_one();
        }
    }
}

fn apply_proposal(state: &mut Arc<State>, entries: &Entries, index: u64, bytes: &[u8]) -> io::Result<Outcome> {
    let proposal = wire::decode_proposal(bytes).map_err(|error| {
        io::Error::new(
            io::ErrorKind::Unsupported,
            format!("failed to apply log entry {index}: {error}"),
        )
    })?;
    Ok(Arc::make_mut(state).apply(entries(proposal)))
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        let mut since_publish = 0;
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let level = self.state.level();
            let outcome = self.apply_entry(entry).await?;
            // With a snapshot, no later start replays the entries of the earlier level.
            self.is_snapshot_due |= level > 0 && self.state.level() > level;
            answers.extend(responder.map(|responder| (responder, outcome)));
            since_publish += 1;
            if since_publish == APPLY_SLICE {
                since_publish = 0;
                self.publish(&mut answers);
            }
        }
        self.publish(&mut answers);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.snapshot_revision = self.state.revision();
        self.pressure.changes.send_replace(0);
        SnapshotBuilder {
            state: self.state.clone(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: StoredSnapshot) -> Result<(), io::Error> {
        let snapshots = self.snapshots.clone();
        let covers = meta.clone();
        let install = move || {
            let state = snapshot.read_state()?;
            snapshots.publish(&covers, &snapshot)?;
            Ok::<_, io::Error>(state)
        };
        let state = tokio::task::spawn_blocking(install).await.map_err(io::Error::other)??;
        self.state = Arc::new(state);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.bytes_since_snapshot = 0;
        self.snapshot_revision = self.state.revision();
        self.publish(&mut Vec::new());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self
            .snapshots
            .current()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let began = Instant::now();
        let (state, meta, snapshots) = (self.state.clone(), self.meta.clone(), self.snapshots.clone());
        let build = move || {
            let mut writer = snapshots.begin()?;
            let mut turn = Instant::now();
            for record in state.snapshot_records() {
                writer.push_record(&record)?;
                if turn.elapsed() >= SNAPSHOT_TIME_SLICE {
                    std::thread::yield_now();
                    turn = Instant::now();
                }
            }
            let snapshot = writer.finish()?;
            snapshots.publish(&meta, &snapshot)?;
            metrics::snapshot_built(began.elapsed(), snapshot.bytes());
            Ok::<_, io::Error>(Snapshot { meta, snapshot })
        };
        tokio::task::spawn_blocking(build).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::stream;

    use super::*;
    use crate::runtime::raft_types::LeaderId;
    use crate::store::Store;

    #[tokio::test(flavor = "multi_thread")]
    async fn unknown_command_stops_state_machine() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(dir.path(), true).expect("a new store");
        let (published, watched) = watch::channel(Applied::default());
        let mut machine = StateMachine::new(
            store.snapshots.clone(),
            published.into(),
            SnapshotPressure::new(u64::MAX),
        );
        let newer = Bytes::from_static(b"\x01{\"time\":1,\"command\":{\"MoveTheMoon\":{}}}");
        let entry = |index, payload| Entry {
            log_id: LogId {
                leader_id: LeaderId { term: 1, node_id: 1 },
                index,
            },
            payload,
        };
        let entries = [
            entry(7, EntryPayload::Blank),
            entry(8, EntryPayload::Normal(Payload(newer))),
        ];
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        let error = machine
            .apply(stream::iter(entries))
            .await
            .expect_err("no such command")
            .to_string();
        assert!(
            error.contains("log entry 8") && error.contains("MoveTheMoon"),
            "{error}"
        );
        let (applied, _) = machine.applied_state().await.expect("known");
        assert_eq!(applied.map(|applied| applied.index), Some(7));
        assert_eq!(watched.borrow().index, 0, "a partly applied batch is not published");
    }
}
