//! Builds the rows of a session listing for UDP flows.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::node::Protocol;
use guideway_plan::session::{SessionDetail, SessionRow, SessionState};

use crate::core::close_reason::CloseReason;
use crate::core::slab::Key;
use crate::io::sockets;
use crate::listener::session_ids::{local_id, session_uid};
use crate::udp::state::UdpState;

/// A read-only view of a worker's UDP flows.
pub(crate) struct Listing<'a> {
    pub(super) state: &'a UdpState,
}

impl Listing<'_> {
    pub(crate) fn slots(&self) -> u32 {
        self.state.records.slots()
    }

    pub(crate) fn key(&self, index: u32) -> Option<Key> {
        self.state.records.key(index)
    }

    pub(crate) fn has(&self, key: Key) -> bool {
        self.state.records.get(key).is_some()
    }

    /// A flow's row in a session listing.
    pub(crate) fn row(&self, key: Key) -> Option<SessionRow> {
        let record = self.state.records.get(key)?;
        let names = &record.listener_state.base.counters.names;
        let id = local_id(Protocol::Udp, self.state.worker_index, key);
        Some(SessionRow {
            id,
            uid: session_uid(self.state.shared.config.identity, id),
            listener: Arc::clone(&names.listener),
            route: Arc::clone(&names.route),
            client: record.id.client(),
            peer: None,
            endpoint: Some(record.endpoint.address),
            port: record.id.dialled().port(),
            source: Some(sockets::local_address(&record.socket)),
            why: Some(record.attempt.why),
            sni: record.server_name(),
            alpn: record.quic.as_ref().and_then(|quic| quic.state.protocols.clone()),
            state: SessionState::Established,
            age: self.state.clock.now().since(record.opened),
            idle: self.state.clock.now().since(record.flow.touched()),
            bytes: record.bytes,
            rates: record.meter.rates(self.state.clock.now().millis()),
            packets: record.flow.datagrams(),
            handover: record.handover().map(|handover| handover.status),
            is_answered: false,
        })
    }

    /// Publishes an open event to watchers.
    pub(super) fn publish_opened(&self, key: Key) {
        self.state.shared.accounting.publish(None, || self.row(key));
    }

    /// Publishes a close event to watchers. Call before removing the flow.
    pub(super) fn publish_closed(&self, key: Key, reason: CloseReason) {
        self.state.shared.accounting.publish(Some(reason), || self.row(key));
    }

    pub(crate) fn endpoint(&self, index: u32) -> Option<SocketAddr> {
        self.state.records.tenant(index).map(|record| record.endpoint.address)
    }

    /// The destination address that the client of the flow in a slot sends to.
    pub(crate) fn dialled(&self, index: u32) -> Option<SocketAddr> {
        self.state.records.tenant(index).map(|record| record.id.dialled())
    }

    pub(crate) fn detail(&self, key: Key) -> Option<SessionDetail> {
        let row = self.row(key)?;
        let record = self.state.records.get(key)?;
        Some(SessionDetail {
            source: row.source,
            row,
            local: Some(record.id.dialled()),
            tcp: [None; 2],
            place: Some(record.table_position),
            certificate: None,
            rates: None,
            performance: record.performance(),
        })
    }
}
