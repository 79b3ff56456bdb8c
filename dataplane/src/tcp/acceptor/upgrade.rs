//! Hands listening sockets to another process. They have been [recalled](Acceptors::cancel_multishot) from the ring.

use std::collections::BTreeMap;

use guideway_plan::node::{Protocol, SocketKey};
use rustix::event::epoll;

use super::Acceptors;
use crate::listener::service::Service;
use crate::state::upgrade::Outgoing;
use crate::state::upgrade::format::WorkerState;

impl Acceptors {
    pub(crate) fn export(&self, state: &mut WorkerState, outgoing: &mut Outgoing) {
        for acceptor in self.sockets.iter().flatten() {
            state.listeners.push((acceptor.key, outgoing.add(&acceptor.socket)));
            for socket in acceptor.multishot.iter().flat_map(|multishot| &multishot.waiting) {
                state.accepted.push((acceptor.key, outgoing.add(socket)));
            }
        }
    }

    /// Forgets every socket, and leaves its accept queue to the new process.
    pub(crate) fn release_exported(&mut self) {
        for mut acceptor in self.sockets.drain(..).flatten() {
            // Closing does not remove a socket from epoll while another process has it open.
            epoll::delete(&*self.epoll, &acceptor.socket).ok();
            if let Some(multishot) = &mut acceptor.multishot {
                // Dropped with the rest, they would be reset.
                multishot.waiting.clear();
            }
        }
        self.passed.clear();
        self.paused.clear();
        self.multishot_indexes.clear();
        (self.plan, self.first_free) = (None, 0);
    }

    /// The service of each listener that an old worker's connections use.
    pub(crate) fn services(&mut self, state: &WorkerState) -> BTreeMap<SocketKey, Service> {
        let listeners = state.profiles.iter().map(|profile| profile.socket);
        let listeners = listeners.chain(state.accepted.iter().map(|(key, _)| *key));
        let tcp = listeners.filter(|key| key.protocol == Protocol::Tcp);
        tcp.filter_map(|key| Some((key, self.service(key)?))).collect()
    }
}
