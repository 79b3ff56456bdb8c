//! The forwarder's side of the handover of proxied connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, TryLockError, Weak};
use std::time::Duration;

use guideway_accounting::handover::quic::{KernelFlow, QuicPath, Traffic};
use guideway_accounting::handover::{
    Connection, HandoverError, KernelForwarding, Permits, ProxiedConnection, SessionLabels, Source,
};
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{ClientSettings, Pool};

use super::{Forwarder, Shared};
use crate::abi::Tuple;

impl Forwarder {
    /// The handle through which the proxy hands connections over. `readmit` counts a session toward the proxy's limits when this node
    /// takes it over from another; it gets the session's listener settings, pool and endpoint, and must not block.
    pub fn accept_handovers(
        &self,
        readmit: impl Fn(&SessionLabels, &ClientSettings, &Pool, SocketAddr) -> Permits + Send + 'static,
    ) -> Weak<dyn KernelForwarding> {
        self.shared.engine().inputs.readmit = Some(Box::new(readmit));
        Arc::<Shared>::downgrade(&self.shared)
    }

    /// For an in-place upgrade: what [`Forwarder::import_labels`] needs in the next process. No connection is handed over from then on.
    pub fn export_labels(&self) -> Vec<u8> {
        let mut engine = self.shared.engine();
        (engine.running.as_mut()).map_or_else(Vec::new, |running| running.flows.handovers.export())
    }

    /// Undoes [`Forwarder::export_labels`] after a failed upgrade.
    pub fn resume_handovers(&self) {
        if let Some(running) = &mut self.shared.engine().running {
            running.flows.handovers.resume();
        }
    }

    /// Takes the names of the sessions that the previous process had handed over. Call it before [`Forwarder::activate`].
    pub fn import_labels(&self, labels: &[u8]) {
        if let Some(running) = &mut self.shared.engine().running {
            running.flows.handovers.import(labels);
        }
    }
}

impl KernelForwarding for Shared {
    fn takes_route(&self, socket: SocketKey, pool: PoolNumber) -> bool {
        let sources = self.proxy_sources.load();
        sources
            .as_ref()
            .is_some_and(|sources| sources.routes.contains_key(&(socket, pool)))
    }

    fn source(&self, socket: SocketKey, pool: PoolNumber, client: IpAddr, endpoint: SocketAddr) -> Source {
        let sources = self.proxy_sources.load();
        (sources.as_ref()).map_or(Source::NotWanted, |sources| {
            sources.choose((socket, pool), client, endpoint)
        })
    }

    fn is_undecided(&self, socket: SocketKey, pool: PoolNumber, age: Duration) -> bool {
        let sources = self.proxy_sources.load();
        (sources.as_ref()).is_some_and(|sources| sources.is_undecided((socket, pool), age))
    }

    fn list_connections(&self, changes: &[ProxiedConnection]) -> bool {
        let list = self.connections.try_lock();
        list.map(|mut list| changes.iter().for_each(|change| list.apply(change)))
            .is_some()
    }

    fn is_floating(&self, address: IpAddr) -> bool {
        let sources = self.proxy_sources.load();
        sources
            .as_ref()
            .is_some_and(|sources| sources.floating.contains(&address))
    }

    fn has_seen(&self, peer: SocketAddr, local: SocketAddr) -> bool {
        let sources = self.proxy_sources.load();
        (sources.as_ref()).is_some_and(|sources| sources.lookups.last_segment(&Tuple::tcp(peer, local)).is_some())
    }

    fn hand_over(&self, connection: &Connection, permits: &mut Option<Permits>) -> Result<(), HandoverError> {
        match self.engine.try_lock() {
            Ok(mut engine) => engine.hand_over(connection, permits),
            Err(TryLockError::WouldBlock | TryLockError::Poisoned(_)) => Err(HandoverError::Busy),
        }
    }

    fn quic_source(&self, path: &QuicPath) -> Option<SocketAddr> {
        self.proxy_sources.load().as_ref()?.of_quic_flow(path)
    }

    fn hand_over_quic(
        &self,
        path: &QuicPath,
        source: SocketAddr,
        idle_timeout: Duration,
    ) -> Result<(Box<dyn KernelFlow>, Traffic), HandoverError> {
        let mut engine = self.engine.try_lock().map_err(|_| HandoverError::Busy)?;
        engine.hand_over_quic(path, source, idle_timeout)
    }
}
