//! The thread that writes the log of one store.
//!
//! The thread owns the watermark file and does group commit: it writes all queued commands, syncs once, advances the
//! watermark and acknowledges them. It ends on a stop command or when the last handle is dropped; acknowledged data is
//! safe either way. Purged entries are deleted in batches between other work, at least as fast as new ones are
//! appended.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::BytesMut;
use openraft::storage::IOFlushed;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use super::log::Shared;
use super::watermark::{Watermark, WatermarkFile};
use super::{meta, record};
use crate::runtime::metrics;
use crate::runtime::raft_types::{Entry, LogId, Types, Vote};

/// Maximum commands per group commit.
const GROUP: usize = 64;

/// Purged entries deleted between two polls of the queue.
const PURGE_SLICE: u64 = 128;

/// Receives the result of a command.
pub(super) type Done = oneshot::Sender<io::Result<()>>;

/// A request to the writer thread.
pub(super) enum Command {
    Append {
        entries: Vec<Entry>,
        callback: IOFlushed<Types>,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Committed {
        committed: Option<LogId>,
    },
    Truncate {
        after: Option<LogId>,
        done: Done,
    },
    Purge {
        upto: LogId,
    },
    /// Makes the earlier commands durable.
    Sync {
        done: Done,
    },
    /// Rewrites the watermark unchanged, to measure the disk. A sync without a write would return at once.
    Probe,
    Stop,
}

/// The running writer.
pub(super) struct Handle {
    thread: JoinHandle<()>,
    commands: mpsc::Sender<Command>,
}

impl Handle {
    /// Drains the queue, syncs, and joins the thread.
    pub(super) fn stop(self) {
        // The send fails only if the writer has already exited.
        drop(self.commands.blocking_send(Command::Stop));
        if self.thread.join().is_err() {
            tracing::error!("the Raft log writer panicked");
        }
    }
}

/// The error of every command after the writer has ended.
pub(super) fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the Raft log writer has stopped")
}

/// Starts the writer.
pub(super) fn start(
    shared: Arc<Shared>,
    watermark_file: WatermarkFile,
    last: Option<LogId>,
    vote: Option<Vote>,
    purged: Option<LogId>,
    queue: mpsc::Receiver<Command>,
    commands: mpsc::Sender<Command>,
) -> Handle {
    let mut writer = Writer {
        shared,
        watermark_file,
        last,
        vote,
        purge: None,
        appended: 0,
        failed: None,
    };
    // Entries that an earlier start had purged and not yet removed.
    if let Some(purged) = purged {
        writer.start_purge(purged.index);
    }
    let thread = std::thread::Builder::new()
        .name("guideway-log".to_owned())
        .spawn(move || writer.run(queue));
    let thread = thread.unwrap_or_else(|error| {
        // Without its writer every call on the store fails with `stopped`, which is how the node learns of it.
        tracing::error!(%error, "failed to start the Raft log writer");
        std::thread::spawn(|| {})
    });
    Handle { thread, commands }
}

struct Writer {
    shared: Arc<Shared>,
    watermark_file: WatermarkFile,
    last: Option<LogId>,
    vote: Option<Vote>,
    /// The inclusive range of purged entries that remain to be deleted.
    purge: Option<(u64, u64)>,
    /// Entries appended since the queue was last polled.
    appended: u64,
    failed: Option<(io::ErrorKind, String)>,
}

enum Acknowledgement {
    Append(IOFlushed<Types>),
    Done(Done),
}

impl Writer {
    fn run(mut self, mut queue: mpsc::Receiver<Command>) {
        while let Some(first) = self.next(&mut queue) {
            self.shared.syncs.begin_work();
            let mut group = Vec::new();
            let mut stop = false;
            let mut needs_sync = false;
            let mut next = Some(first);
            while let Some(command) = next {
                stop |= matches!(command, Command::Stop);
                needs_sync |= !matches!(command, Command::Committed { .. } | Command::Probe);
                self.write(command, &mut group);
                next = if stop || group.len() >= GROUP {
                    None
                } else {
                    queue.try_recv().ok()
                };
            }
            if needs_sync {
                self.sync(stop);
            }
            self.acknowledge(group);
            if stop {
                break;
            }
        }
    }

    /// Returns the next command, deleting purged entries while idle. First deletes as many as were just appended,
    /// because an overloaded writer is never idle.
    fn next(&mut self, queue: &mut mpsc::Receiver<Command>) -> Option<Command> {
        for _ in 0..std::mem::take(&mut self.appended).div_ceil(PURGE_SLICE) {
            self.continue_purge();
        }
        while self.purge.is_some() && self.failed.is_none() {
            match queue.try_recv() {
                Ok(command) => return Some(command),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => self.continue_purge(),
            }
        }
        self.shared.syncs.end_work();
        queue.blocking_recv()
    }

    fn write(&mut self, command: Command, group: &mut Vec<Acknowledgement>) {
        let outcome = match command {
            Command::Append { entries, callback } => {
                group.push(Acknowledgement::Append(callback));
                self.unless_failed(|writer| writer.append(&entries))
            }
            Command::Vote { vote, done } => {
                group.push(Acknowledgement::Done(done));
                self.vote = Some(vote);
                self.unless_failed(|writer| meta::put(&writer.shared.database, meta::VOTE, &vote))
            }
            Command::Committed { committed } => {
                self.unless_failed(|writer| meta::put(&writer.shared.database, meta::COMMITTED, &committed))
            }
            Command::Truncate { after, done } => {
                group.push(Acknowledgement::Done(done));
                self.unless_failed(|writer| writer.truncate(after))
            }
            Command::Purge { upto } => self.unless_failed(|writer| writer.begin_purge(upto)),
            Command::Probe => self.unless_failed(|writer| {
                let watermark = writer.watermark_file.watermark();
                writer.shared.syncs.time(|| writer.watermark_file.set(watermark))
            }),
            Command::Sync { done } => {
                group.push(Acknowledgement::Done(done));
                Ok(())
            }
            Command::Stop => Ok(()),
        };
        self.record_failure(outcome);
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        for entry in entries {
            bytes.clear();
            record::encode(entry, &mut bytes);
            self.shared.database.put_entry(entry.log_id.index, &bytes)?;
            self.shared.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        self.appended += entries.len() as u64;
        if let Some(last) = entries.last() {
            self.last = Some(last.log_id);
            self.shared.wrote(last.log_id.index);
        }
        Ok(())
    }

    fn truncate(&mut self, after: Option<LogId>) -> io::Result<()> {
        let watermark = self.watermark_file.watermark();
        if watermark.last > after {
            self.watermark_file.set(Watermark {
                last: after,
                ..watermark
            })?;
        }
        let last = self.last;
        self.last = last.min(after);
        let first = after.map_or(0, |after| after.index + 1);
        for index in (first..=last.map_or(0, |last| last.index)).rev() {
            self.remove(index)?;
        }
        Ok(())
    }

    fn begin_purge(&mut self, upto: LogId) -> io::Result<()> {
        meta::put(&self.shared.database, meta::PURGED, &upto)?;
        // A snapshot from the leader may be far ahead of the log, so delete only entries that exist.
        let present = self.last.map_or(0, |last| last.index);
        self.last = self.last.max(Some(upto));
        self.start_purge(upto.index.min(present));
        Ok(())
    }

    fn start_purge(&mut self, upto: u64) {
        match self.shared.database.first_index() {
            Ok(first) => self.purge = first.filter(|first| *first <= upto).map(|first| (first, upto)),
            Err(error) => self.record_failure(Err(error)),
        }
    }

    fn continue_purge(&mut self) {
        self.shared.syncs.begin_work();
        let outcome = self.unless_failed(Writer::purge_slice);
        self.record_failure(outcome);
    }

    fn purge_slice(&mut self) -> io::Result<()> {
        let Some((next, upto)) = self.purge else {
            return Ok(());
        };
        let end = upto.saturating_add(1).min(next + PURGE_SLICE);
        for index in next..end {
            self.remove(index)?;
        }
        self.purge = (end <= upto).then_some((end, upto));
        Ok(())
    }

    fn remove(&self, index: u64) -> io::Result<()> {
        let bytes = self.shared.database.remove_entry(index)?;
        self.shared.bytes.fetch_sub(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Syncs the database and advances the watermark.
    fn sync(&mut self, stopping: bool) {
        let outcome = self.unless_failed(|writer| {
            let began = Instant::now();
            writer.shared.syncs.time(|| writer.shared.database.sync())?;
            metrics::fsync(began.elapsed());
            let watermark = Watermark {
                last: writer.last,
                vote: writer.vote,
            };
            if watermark.vote == writer.watermark_file.watermark().vote && !stopping {
                writer.watermark_file.advance(watermark)
            } else {
                writer.watermark_file.set(watermark)
            }
        });
        self.record_failure(outcome);
    }

    fn acknowledge(&self, group: Vec<Acknowledgement>) {
        for acknowledgement in group {
            let outcome = match &self.failed {
                None => Ok(()),
                Some((kind, problem)) => Err(io::Error::new(*kind, problem.clone())),
            };
            match acknowledgement {
                Acknowledgement::Append(callback) => callback.io_completed(outcome),
                // The caller may have been cancelled; the write stands.
                Acknowledgement::Done(done) => drop(done.send(outcome)),
            }
        }
    }

    fn unless_failed(&mut self, work: impl FnOnce(&mut Writer) -> io::Result<()>) -> io::Result<()> {
        match &self.failed {
            None => work(self),
            Some(_) => Ok(()),
        }
    }

    fn record_failure(&mut self, outcome: io::Result<()>) {
        if let Err(error) = outcome {
            tracing::error!(path = ?self.shared.database.path(), %error, "failed to write the Raft log");
            self.failed = Some((error.kind(), error.to_string()));
        }
    }
}
