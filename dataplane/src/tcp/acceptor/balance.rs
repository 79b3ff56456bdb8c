//! Passes connections to the worker with the fewest.

use guideway_plan::node::{Protocol, SocketKey};

use super::Acceptors;
use crate::config::sockets_per_port;
use crate::listener::service::Service;
use crate::state::Shared;
use crate::state::accepted::Accepted;
use crate::state::descriptors::PER_SESSION;
use crate::tcp::sessions::Sessions;

/// Whether the listener terminates TLS, or has sockets on only some workers.
pub(super) fn is_needed(shared: &Shared, service: &Service) -> bool {
    service.terminates_tls() || sockets_per_port(Protocol::Tcp, shared.config.threads) < shared.workers.len()
}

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
    pub(crate) fn take_passed(&mut self, sessions: &mut Sessions) {
        let worker = sessions.worker_index;
        for connection in self.shared.workers[worker].accepted.close() {
            match self.service(connection.listener) {
                Some(service) => sessions.accept_on(&service, connection),
                None => self.shared.release_session(),
            }
        }
        self.shared.workers[worker].set_tcp_descriptors(sessions.descriptors());
    }

    /// The service of a listener, whether or not this worker has one of its sockets.
    pub(super) fn service(&mut self, listener: SocketKey) -> Option<Service> {
        if let Some(service) = self.passed.get(&listener) {
            return Some(service.clone());
        }
        let acceptor = self.sockets.iter().flatten().find(|acceptor| acceptor.key == listener);
        let own = acceptor.map(|acceptor| acceptor.service.clone());
        let service = own.or_else(|| Service::of(self.plan.as_ref()?, listener, None, &self.shared))?;
        self.passed.insert(listener, service.clone());
        Some(service)
    }
}
