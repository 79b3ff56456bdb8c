//! Hands listening sockets, TCP sessions, UDP flows and affinity entries to another process.
//!
//! The old process sends the parts of an [`Export`] while it serves, then those of the [`Frozen`] data plane. The new
//! one gives all of them, in order, to its [`Import`], and touches no socket before [`Import::adopt`]. Until
//! [`Frozen::commit`] nothing is lost if either side gives up. The caller provides the transport. Every call here
//! blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use super::{DataPlane, Observer, StartError, share_with};
use crate::config::Config;
use crate::control::standby::Standby;
use crate::io::clock::Clock;
pub use crate::state::upgrade::format::FORMAT;
use crate::state::upgrade::format::{self, BufferId, Half, Payload};
use crate::state::upgrade::{Exported, Incoming, Inherited, UpgradeCommand};
use crate::state::{Shared, WorkerCommand, affinity};

/// How long a worker may take to answer. The watchdog ends a process whose worker is stuck for as long.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);

/// A worker did not answer; the data plane continues serving.
#[derive(Debug, thiserror::Error)]
#[error("a worker thread did not answer within {} s", WORKER_TIMEOUT.as_secs())]
pub struct ExportError;

/// Why a part cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The data plane runs no plan.
    #[error("the data plane did not activate its first plan")]
    NoPlan,
    /// It is not in this [`FORMAT`].
    #[error("cannot decode the sessions of the old process: {0}")]
    Malformed(postcard::Error),
    /// It refers to a buffer or a file descriptor that has not come.
    #[error("the sessions of the old process came without some of their buffers or sockets")]
    Incomplete,
}

impl DataPlane {
    /// The origin of the clock that exported times refer to.
    pub fn clock_origin(&self) -> u64 {
        self.shared.clock.origin()
    }

    /// Begins an upgrade.
    pub fn export(&self) -> Export {
        Export {
            shared: Arc::clone(&self.shared),
            shard: 0,
            worker: 0,
            slot: 0,
            copied: BTreeSet::new(),
        }
    }

    /// Starts with the [`DataPlane::clock_origin`] of the old process. It takes plans, but binds nothing before
    /// [`Import::adopt`].
    ///
    /// # Errors
    /// As [`DataPlane::start`].
    pub fn start_standby(
        config: Config,
        observer: Arc<dyn Observer>,
        clock_origin: u64,
    ) -> Result<(DataPlane, Import), StartError> {
        let shared = Arc::new(share_with(config, Clock::from_origin(clock_origin))?);
        let (planned, first_plan) = sync_channel(1);
        let (commit, inherited) = sync_channel(1);
        let (adopted, done) = sync_channel(0);
        let standby = Standby {
            planned: Some(planned),
            inherited,
            _adopted: adopted,
        };
        let import = Import {
            shared: Arc::clone(&shared),
            first_plan,
            commit,
            done,
            buffers: BTreeMap::new(),
            inherited: Vec::new(),
        };
        Ok((DataPlane::spawn(shared, observer, Some(standby))?, import))
    }
}

/// Copies bulk state while traffic continues: affinity entries, and bytes that wait for slow receivers.
#[derive(Debug)]
pub struct Export {
    shared: Arc<Shared>,
    shard: usize,
    worker: usize,
    slot: u32,
    copied: BTreeSet<BufferId>,
}

impl Export {
    /// The next part, of about a mebibyte at most; `None` after the last.
    ///
    /// # Errors
    /// A worker did not answer.
    pub fn next_part(&mut self) -> Result<Option<Vec<u8>>, ExportError> {
        while let Some(entries) = affinity::export(&self.shared, self.shard) {
            self.shard += 1;
            if !entries.is_empty() {
                return Ok(Some(format::encode(&Payload::Affinity(entries))));
            }
        }
        let Some(worker) = self.shared.workers.get(self.worker) else {
            return Ok(None);
        };
        let (reply, answer) = sync_channel(1);
        worker.send(WorkerCommand::Upgrade(UpgradeCommand::Copy { from: self.slot, reply }));
        let (buffers, next) = answer.recv_timeout(WORKER_TIMEOUT).map_err(|_| ExportError)?;
        (self.worker, self.slot) = next.map_or((self.worker + 1, 0), |slot| (self.worker, slot));
        self.copied.extend(buffers.ids);
        Ok(Some(buffers.payload))
    }

    /// Pauses all traffic and exports the rest.
    ///
    /// # Errors
    /// A worker did not answer; the others resume.
    pub fn freeze(self) -> Result<Frozen, ExportError> {
        let copied = Arc::new(self.copied);
        let (mut answers, mut commits) = (Vec::new(), Vec::new());
        for worker in &self.shared.workers {
            let (reply, answer) = sync_channel(1);
            let (sender, commit) = sync_channel(1);
            let copied = Arc::clone(&copied);
            worker.send(WorkerCommand::Upgrade(UpgradeCommand::Freeze { copied, reply, commit }));
            answers.push(answer);
            commits.push(sender);
        }
        let workers = answers.iter().map(|answer| answer.recv_timeout(WORKER_TIMEOUT));
        let workers = workers.collect::<Result<Vec<_>, _>>().map_err(|_| ExportError)?;
        Ok(Frozen { workers, commits })
    }
}

/// A data plane whose workers do no I/O. Dropping this resumes them.
#[derive(Debug)]
pub struct Frozen {
    workers: Vec<Exported>,
    commits: Vec<SyncSender<()>>,
}

/// How many sessions an upgrade moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Counts {
    /// TCP sessions that move.
    pub connections: usize,
    /// UDP flows that move.
    pub flows: usize,
    /// Sessions that stay, because this process terminates or originates their TLS.
    pub remaining: usize,
}

impl Frozen {
    /// The remaining parts, each with its file descriptors.
    pub fn parts(&self) -> Vec<(&[u8], Vec<BorrowedFd<'_>>)> {
        let mut parts = Vec::new();
        for worker in &self.workers {
            let borrow = |number: &i32| {
                // SAFETY: the worker owns the descriptor, and does nothing but wait until `self.commits` is used or
                // dropped, which cannot happen while `self` is borrowed.
                unsafe { BorrowedFd::borrow_raw(*number) }
            };
            parts.push((worker.buffers.payload.as_slice(), Vec::new()));
            parts.push((worker.state.as_slice(), worker.descriptors.iter().map(borrow).collect()));
        }
        parts
    }

    /// The numbers of exported and remaining sessions.
    pub fn counts(&self) -> Counts {
        self.workers.iter().fold(Counts::default(), |sum, worker| Counts {
            connections: sum.connections + worker.connections,
            flows: sum.flows + worker.flows,
            remaining: sum.remaining + worker.remaining,
        })
    }

    /// The workers close their copies of what was exported, and continue with the remaining sessions.
    pub fn commit(self) {
        for commit in self.commits {
            // The channel has room, and its worker is waiting.
            commit.try_send(()).ok();
        }
    }
}

/// Collects the parts of an upgrade.
#[derive(Debug)]
pub struct Import {
    shared: Arc<Shared>,
    first_plan: Receiver<()>,
    commit: SyncSender<Vec<Inherited>>,
    done: Receiver<()>,
    buffers: BTreeMap<BufferId, Box<[u8]>>,
    inherited: Vec<Inherited>,
}

impl Import {
    /// Waits until every worker runs the plan that was applied. Call it before the first part.
    ///
    /// # Errors
    /// They do not within `timeout`.
    pub fn wait_for_plan(&mut self, timeout: Duration) -> Result<(), ImportError> {
        self.first_plan.recv_timeout(timeout).map_err(|_| ImportError::NoPlan)
    }

    /// Decodes and checks the next part.
    ///
    /// # Errors
    /// It cannot be used, so the upgrade must not be committed.
    pub fn add(&mut self, part: &[u8], descriptors: Vec<OwnedFd>) -> Result<(), ImportError> {
        let (payload, mut rest) = postcard::take_from_bytes::<Payload>(part).map_err(ImportError::Malformed)?;
        match payload {
            Payload::Buffers => {
                while !rest.is_empty() {
                    let (id, tail) = postcard::take_from_bytes::<BufferId>(rest).map_err(ImportError::Malformed)?;
                    let (bytes, tail) = tail.split_at_checked(id.length).ok_or(ImportError::Incomplete)?;
                    self.buffers.insert(id, bytes.into());
                    rest = tail;
                }
            }
            Payload::Affinity(entries) => affinity::restore(&self.shared, &entries),
            Payload::Worker(mut state) => {
                state.read_trailer(rest).map_err(ImportError::Malformed)?;
                if state.descriptors != descriptors.len() {
                    return Err(ImportError::Incomplete);
                }
                let mut buffers = BTreeMap::new();
                for half in state.connections.iter().flat_map(|connection| &connection.halves) {
                    if let Half::Buffered { id, .. } = half {
                        buffers.insert(*id, self.buffers.remove(id).ok_or(ImportError::Incomplete)?);
                    }
                }
                let incoming = Incoming::new(descriptors, buffers);
                self.inherited.push(Inherited { state, incoming });
            }
        }
        Ok(())
    }

    /// Serves everything that was added, and binds the plan's other listeners. Call it only after the old process has
    /// committed.
    pub fn adopt(self) {
        // The channel has room, and the control thread lives as long as the data plane.
        self.commit.try_send(self.inherited).ok();
        self.shared.inbox.notify();
        self.done.recv().ok();
    }
}
