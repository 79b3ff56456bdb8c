//! Passes connections of ports that terminate TLS to the worker with the fewest.

use super::Acceptors;
use crate::listener::service::Service;
use crate::state::accepted::Accepted;
use crate::state::descriptors::PER_SESSION;
use crate::tcp::sessions::Sessions;

/// Returns the connection if this worker keeps it. With many connections, a small difference is not worth a wake-up.
pub(super) fn pass_on(sessions: &Sessions, connection: Accepted) -> Option<Accepted> {
    let (workers, own) = (&sessions.shared.workers, sessions.worker_index);
    let others = workers.iter().enumerate().filter(|(index, _)| *index != own);
    let loads = others.map(|(_, worker)| (worker.tcp_descriptors() + PER_SESSION * worker.accepted.len(), worker));
    match loads.min_by_key(|(load, _)| *load) {
        Some((load, worker)) if sessions.descriptors() >= load + PER_SESSION.max(load / 8) => {
            let kept = worker.accepted.offer(workers[own].plans_taken(), connection);
            if kept.is_none() {
                worker.wake();
            }
            kept
        }
        Some(_) | None => Some(connection),
    }
}

impl Acceptors {
    /// Starts the connections that other workers have passed on, and closes the queue.
    pub(crate) fn take_passed(&self, sessions: &mut Sessions) {
        let shared = &self.shared;
        let handle = &shared.workers[sessions.worker_index];
        for connection in handle.accepted.close() {
            let listener = connection.listener;
            let acceptor = self.sockets.iter().flatten().find(|acceptor| acceptor.key == listener);
            // This worker may not have got its own socket yet.
            let service = acceptor
                .map(|acceptor| acceptor.service.clone())
                .or_else(|| Service::of(self.plan.as_ref()?, listener, None, shared));
            match service {
                Some(service) => sessions.accept_on(&service, connection),
                None => shared.release_session(),
            }
        }
        handle.set_tcp_descriptors(sessions.descriptors());
    }
}
