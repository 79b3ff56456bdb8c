//! A worker's part in an in-place upgrade.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, RecvTimeoutError};

use guideway_plan::node::{Protocol, SocketKey};

use super::{IDLE_HEARTBEAT, POLL_INTERVAL, Worker};
use crate::state::upgrade::format::{BufferId, WorkerState};
use crate::state::upgrade::{Exported, Inherited, Outgoing, UpgradeCommand};

impl Worker {
    /// A reply fails only when the upgrade has been given up.
    #[cold]
    pub(super) fn run_upgrade(&mut self, command: UpgradeCommand) {
        match command {
            UpgradeCommand::Copy { from, reply } => {
                reply.try_send(self.sessions.copy_buffers(from)).ok();
            }
            UpgradeCommand::Freeze { copied, reply, commit } => {
                reply.try_send(self.export(&copied)).ok();
                if self.is_committed(&commit) {
                    self.quiescing = true;
                    self.acceptors.release_exported();
                    self.sessions.release_exported();
                    self.flows.release_exported(self.ring.is_some());
                }
                self.clock.tick();
            }
            UpgradeCommand::Adopt {
                listeners,
                inherited,
                done,
            } => {
                self.import(listeners, inherited);
                done.try_send(()).ok();
            }
        }
    }

    fn export(&mut self, copied: &BTreeSet<BufferId>) -> Exported {
        self.sessions.flush_undecided();
        self.empty_ring();
        self.sessions.resume_paused();
        let (mut state, mut outgoing) = (WorkerState::default(), Outgoing::default());
        self.flows.export(&mut self.ring, &mut state, &mut outgoing);
        self.acceptors.export(&mut state, &mut outgoing);
        let buffers = self.sessions.export(&mut state, &mut outgoing, copied);
        state.descriptors = outgoing.0.len();
        Exported {
            buffers,
            descriptors: outgoing.0,
            connections: state.connections.len() + state.accepted.len(),
            flows: state.flows.len(),
            remaining: self.sessions.count() - state.connections.len(),
            state: state.into_payload(),
        }
    }

    /// Moves every TCP session from io_uring to epoll, where its whole state is in its record.
    fn empty_ring(&mut self) {
        let threshold = self.sessions.streams.replace_threshold(None);
        self.queue_submissions();
        while self.sessions.streams.waits_in_ring() {
            self.sessions.demote_all();
            self.queue_submissions();
            self.wait_in_ring(POLL_INTERVAL);
            self.handle_completions(0);
            self.queue_submissions();
        }
        self.sessions.streams.replace_threshold(threshold);
    }

    /// Waits for the outcome without touching a socket. The upgrade's deadlines bound the wait.
    fn is_committed(&self, commit: &Receiver<()>) -> bool {
        loop {
            self.handle().beat();
            match commit.recv_timeout(IDLE_HEARTBEAT) {
                Ok(()) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    fn import(&mut self, listeners: BTreeMap<SocketKey, Vec<OwnedFd>>, inherited: Vec<Inherited>) {
        for (key, sockets) in listeners {
            match key.protocol {
                Protocol::Tcp => self.acceptors.listen(key, sockets, &self.sessions),
                Protocol::Udp => self.flows.listen(&mut self.ring, key, sockets),
            }
        }
        for Inherited { state, mut incoming } in inherited {
            let services = self.acceptors.services(&state);
            self.sessions.import(&state, &mut incoming, &services);
            self.flows.import(&mut self.ring, &state, &mut incoming);
            self.handle().beat();
        }
        self.handle().set_tcp_descriptors(self.sessions.descriptors());
        self.handle().set_udp_descriptors(self.flows.descriptors());
    }
}
