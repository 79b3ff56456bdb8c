//! Worker commands and replies during an in-place upgrade.

pub(crate) mod format;

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender};

use guideway_plan::node::SocketKey;

use self::format::{BufferId, Descriptor, Payload, WorkerState};
use crate::state::Shared;
use crate::state::descriptors::{PER_FLOW, PER_SESSION};

/// One step of an upgrade.
#[derive(Debug)]
pub(crate) enum UpgradeCommand {
    /// Copy some of the buffers that wait for slow receivers, from this slot on, and say where to continue. Traffic
    /// continues.
    Copy {
        from: u32,
        reply: SyncSender<(Buffers, Option<u32>)>,
    },
    /// Stop all I/O, export everything but the `copied` buffers, and wait. A message on `commit` releases what was
    /// exported; a closed channel resumes it.
    Freeze {
        copied: Arc<BTreeSet<BufferId>>,
        reply: SyncSender<Exported>,
        commit: Receiver<()>,
    },
    /// Serve these listening sockets, and what workers of the old process have exported.
    Adopt {
        listeners: BTreeMap<SocketKey, Vec<OwnedFd>>,
        inherited: Vec<Inherited>,
        done: SyncSender<()>,
    },
}

/// An encoded [`Payload::Buffers`].
#[derive(Debug)]
pub(crate) struct Buffers {
    pub(crate) ids: Vec<BufferId>,
    pub(crate) payload: Vec<u8>,
}

impl Buffers {
    pub(crate) fn new() -> Buffers {
        Buffers {
            ids: Vec::new(),
            payload: format::encode(&Payload::Buffers),
        }
    }

    pub(crate) fn push(&mut self, id: BufferId, bytes: &[u8]) {
        self.ids.push(id);
        self.payload.extend_from_slice(&format::encode(&id));
        self.payload.extend_from_slice(bytes);
    }
}

/// The export of a frozen worker.
#[derive(Debug)]
pub(crate) struct Exported {
    pub(crate) buffers: Buffers,
    /// An encoded [`Payload::Worker`].
    pub(crate) state: Vec<u8>,
    /// The worker still owns them: duplicates could exceed `RLIMIT_NOFILE`.
    pub(crate) descriptors: Vec<RawFd>,
    pub(crate) connections: usize,
    pub(crate) flows: usize,
    /// Sessions that stay in this process.
    pub(crate) remaining: usize,
}

/// The file descriptors of an export.
#[derive(Debug, Default)]
pub(crate) struct Outgoing(pub(crate) Vec<RawFd>);

impl Outgoing {
    pub(crate) fn add(&mut self, descriptor: &OwnedFd) -> Descriptor {
        self.0.push(descriptor.as_raw_fd());
        self.0.len() - 1
    }
}

/// The export of one worker of the old process.
#[derive(Debug)]
pub(crate) struct Inherited {
    pub(crate) state: WorkerState,
    pub(crate) incoming: Incoming,
}

/// The file descriptors and buffers that a [`WorkerState`] refers to. What is not taken is closed with it.
#[derive(Debug)]
pub(crate) struct Incoming {
    descriptors: Vec<(RawFd, Option<OwnedFd>)>,
    pub(crate) buffers: BTreeMap<BufferId, Box<[u8]>>,
}

impl Incoming {
    pub(crate) fn new(descriptors: Vec<OwnedFd>, buffers: BTreeMap<BufferId, Box<[u8]>>) -> Incoming {
        let numbered = descriptors.into_iter().map(|owned| (owned.as_raw_fd(), Some(owned)));
        Incoming {
            descriptors: numbered.collect(),
            buffers,
        }
    }

    pub(crate) fn take(&mut self, descriptor: Descriptor) -> Option<OwnedFd> {
        self.descriptors.get_mut(descriptor)?.1.take()
    }

    /// Its number in this process, also after it was taken.
    pub(crate) fn number(&self, descriptor: Descriptor) -> Option<RawFd> {
        self.descriptors.get(descriptor).map(|(number, _)| *number)
    }
}

impl Shared {
    /// Counts an inherited TCP session, beyond the limits if need be.
    pub(crate) fn session_adopted(&self) {
        self.sessions.fetch_add(1, Ordering::AcqRel);
        self.descriptors.take(PER_SESSION);
    }

    /// Counts an inherited UDP flow, beyond the limits if need be.
    pub(crate) fn flow_adopted(&self) {
        self.sessions.fetch_add(1, Ordering::AcqRel);
        self.udp.flows.fetch_add(1, Ordering::AcqRel);
        self.descriptors.take(PER_FLOW);
    }
}
