//! Finds the endpoint of an existing connection whose ID no flow of its client socket has.
//!
//! The datagram is not authenticated, so it adds a flow and never changes the old one. If it could belong to several
//! endpoints, each gets a copy, and all but one fail to decrypt it.

use guideway_plan::plan::Why;

use super::{Opening, QuicFlow};
use crate::core::quic::Header;
use crate::core::slab::Key;
use crate::io::uring::reactor::Reactor;
use crate::state::flows::replicas::{QuicState, Replica};
use crate::udp::replication::flow_key;
use crate::udp::{Arrival, Flows};

impl Flows {
    /// The endpoints that have a packet's connection ID.
    pub(super) fn targets_by_connection_id(&self, arrival: &Arrival, header: Header<'_>) -> Vec<Opening> {
        let replicas = self
            .state
            .shared
            .replicas
            .ids
            .by_connection_id(arrival.id.dialled().port(), header);
        self.targets(arrival, &replicas, Why::ConnectionId)
    }

    /// Queues a datagram for the `targets` of its connection ID, or else by server ID, or else by the client's address.
    /// `flows` are those of the client socket. Returns `false` if there is no endpoint.
    pub(super) fn follow_connection(
        &mut self,
        ring: &mut Option<Reactor>,
        arrival: &Arrival,
        header: Header<'_>,
        flows: &[Key],
        mut targets: Vec<Opening>,
    ) -> bool {
        let mut existing = Vec::new();
        if targets.is_empty() {
            existing = self.flows_where(flows, |ids| ids.matches_server_id(header));
        }
        if existing.is_empty() {
            let by_server = self.targets_by_server_id(arrival, header);
            if targets.is_empty() {
                // An opaque ID may look like another endpoint's server ID.
                existing = self.flows_where(flows, |ids| by_server.is_empty() || ids.server_id().is_none());
                if by_server.is_empty() {
                    let replicas = self.state.shared.replicas.of_flow(flow_key(arrival.id));
                    targets = self.targets(arrival, &replicas, Why::Replica);
                }
            }
            targets.extend(by_server);
        }
        let mut new: Vec<Opening> = Vec::new();
        for target in targets {
            match flows.iter().find(|key| self.leads_to(**key, &target)) {
                Some(key) if !existing.contains(key) => existing.push(*key),
                None if !new.iter().any(|other| other.is_same_target(&target)) => new.push(target),
                Some(_) | None => {}
            }
        }
        let (count, now) = (existing.len() + new.len(), self.state.clock.now());
        self.note_copies(&existing, new.len());
        for key in existing {
            if let Some(record) = self.state.records.get_mut(key)
                && record
                    .quic
                    .as_mut()
                    .is_some_and(|quic| quic.state.ids.on_request(header, now))
            {
                record.publish(&self.state.shared, self.state.worker_index, key);
            }
            self.deliver(ring, arrival, key);
        }
        for mut opening in new {
            opening.flow.state.ids.on_request(header, now);
            self.open_and_deliver(ring, arrival, opening);
        }
        count > 0
    }

    /// A server ID names no connection, so these flows have no server name.
    fn targets_by_server_id(&self, arrival: &Arrival, header: Header<'_>) -> Vec<Opening> {
        let replicas = self
            .state
            .shared
            .replicas
            .ids
            .by_server_id(arrival.id.dialled().port(), header);
        let mut targets = self.targets(arrival, &replicas, Why::ConnectionId);
        for target in &mut targets {
            (target.flow.state.name, target.flow.state.protocols) = (None, None);
        }
        targets
    }

    /// A flow for each replica whose route is on the arrival's socket, and whose endpoint still takes flows.
    fn targets(&self, arrival: &Arrival, replicas: &[Replica], why: Why) -> Vec<Opening> {
        let target = |replica: &Replica| {
            let listener = self.state.listeners.get(arrival.listener)?;
            let state = replica.quic.as_ref().map_or_else(QuicState::default, |quic| QuicState {
                name: quic.name.clone(),
                protocols: quic.protocols.clone(),
                ids: quic.ids.for_new_path(),
            });
            let listener_state = listener.route_of_pool(&self.state.shared, replica.pool, state.name.as_deref())?;
            Some(Opening {
                choice: Some(listener_state.choice_of(replica, why)?),
                flow: QuicFlow::new(listener, state),
                listener_state,
            })
        };
        replicas.iter().filter_map(target).collect()
    }

    fn leads_to(&self, key: Key, target: &Opening) -> bool {
        let own = self.state.records.get(key).and_then(|record| {
            let pool = record.listener_state.base.pool()?;
            Some((pool.number, record.endpoint.address))
        });
        own.is_some() && own == target.endpoint()
    }
}

impl Opening {
    fn endpoint(&self) -> Option<(guideway_plan::pin::PoolNumber, std::net::SocketAddr)> {
        let pool = self.listener_state.base.pool()?;
        Some((pool.number, pool.address(self.choice?.entry)?))
    }

    fn is_same_target(&self, other: &Opening) -> bool {
        self.endpoint() == other.endpoint()
    }
}
