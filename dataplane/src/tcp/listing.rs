//! Builds the rows of a session listing for TCP connections.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::node::Protocol;
use guideway_plan::session::{SessionDetail, SessionRow, SessionState};

use crate::core::close_reason::CloseReason;
use crate::core::session::{Half, Side, State};
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
use crate::io::sockets::{self, tcp_info};
use crate::listener::session_ids::{local_id, session_uid};
use crate::state::Shared;
use crate::tcp::record::Record;

/// A read-only view of a worker's TCP sessions.
pub(crate) struct Listing<'a> {
    pub(super) records: &'a Slab<Record>,
    pub(super) shared: &'a Shared,
    pub(super) worker_index: usize,
    pub(super) now: Micros,
}

impl Listing<'_> {
    /// The number of slots, used or not.
    pub(crate) fn slots(&self) -> u32 {
        self.records.slots()
    }

    /// The session in a slot.
    pub(crate) fn key(&self, index: u32) -> Option<Key> {
        self.records.key(index)
    }

    pub(crate) fn has(&self, key: Key) -> bool {
        self.records.get(key).is_some()
    }

    /// A session's row in a listing.
    pub(crate) fn row(&self, key: Key) -> Option<SessionRow> {
        let record = self.records.get(key)?;
        let session = &record.stats;
        let hello = record.tls.as_ref().and_then(|tls| tls.hello.as_ref());
        let id = local_id(Protocol::Tcp, self.worker_index, key);
        Some(SessionRow {
            id,
            uid: session_uid(self.shared.config.identity, id),
            listener: Arc::clone(&session.listener.names.listener),
            route: Arc::clone(&session.listener.names.route),
            client: session.client,
            peer: record.proxy_peer(),
            endpoint: session.endpoint.as_ref().map(|endpoint| endpoint.address),
            port: session.listener.names.socket.port,
            source: record.sockets().source(),
            why: session.why,
            sni: hello.and_then(|hello| hello.name.clone()),
            alpn: hello.and_then(|hello| first(hello.protocols.as_ref()?)),
            state: state(record.machine.state()),
            age: self.now.since(session.opened),
            idle: self.now.since(session.touched),
            bytes: session.bytes,
            rates: session.meter.rates(self.now.millis()),
            packets: [0; 2],
            handover: record.handover.status,
            is_answered: record.is_answered(),
        })
    }

    /// Tells watchers that the endpoint has accepted a session. The state machine learns of it afterwards.
    pub(super) fn publish_opened(&self, key: Key) {
        let state = SessionState::Established;
        (self.shared.accounting).publish(None, || {
            Some(SessionRow {
                state,
                ..self.row(key)?
            })
        });
    }

    /// Publishes a close event to watchers. Call before removing the session.
    pub(super) fn publish_closed(&self, key: Key, reason: CloseReason) {
        self.shared.accounting.publish(Some(reason), || self.row(key));
    }

    pub(crate) fn endpoint(&self, index: u32) -> Option<SocketAddr> {
        let record = self.records.tenant(index)?;
        record.stats.endpoint.as_ref().map(|endpoint| endpoint.address)
    }

    /// The local address that the client of the session in a slot connected to.
    pub(crate) fn dialled(&self, index: u32) -> Option<SocketAddr> {
        let record = self.records.tenant(index)?;
        Some(
            record
                .stats
                .local_address(self.shared.config.data_address, &record.client.socket),
        )
    }

    /// The source address of the session in a slot, if that may be a floating address.
    pub(crate) fn nat_source(&self, index: u32) -> Option<SocketAddr> {
        let record = self.records.tenant(index)?;
        let endpoint = record.handover.status.and(record.endpoint.as_ref())?;
        Some(sockets::local_address(&endpoint.socket))
    }

    pub(crate) fn detail(&self, key: Key) -> Option<SessionDetail> {
        let mut row = self.row(key)?;
        let record = self.records.get(key)?;
        let endpoint = record.endpoint.as_ref().map(|port| &port.socket);
        // Packet counts cost a system call per socket, so listings omit them.
        row.packets = [Some(&record.client.socket), endpoint]
            .map(|socket| socket.and_then(tcp_info::segments_received).map_or(0, u64::from));
        let mut tcp = [None; 2];
        tcp[Side::Client.index()] = tcp_info::tcp_stats(&record.client.socket);
        // There is no connection yet while it is dialed.
        if matches!(record.machine.state(), State::Relaying { .. }) {
            tcp[Side::Endpoint.index()] = endpoint.and_then(tcp_info::tcp_stats);
        }
        let data_address = self.shared.config.data_address;
        Some(SessionDetail {
            source: row.source,
            row,
            local: Some(record.stats.local_address(data_address, &record.client.socket)),
            tcp,
            place: record.stats.why.map(|_| record.stats.table_position),
            certificate: record.tls.as_ref().and_then(|tls| tls.identity.as_deref()).cloned(),
            rates: None,
            performance: record.stats.performance(record.sockets()),
        })
    }
}

fn state(state: State) -> SessionState {
    match state {
        State::Greeting => SessionState::Greeting,
        State::Dialing => SessionState::Connecting,
        State::Relaying { halves, .. } if halves.contains(&Half::Ended) => SessionState::HalfClosed,
        State::Relaying { .. } => SessionState::Established,
        State::Closed => SessionState::HalfClosed,
    }
}

/// The first of the offered protocols.
pub(super) fn first(protocols: &Arc<str>) -> Option<Arc<str>> {
    match protocols.split_once(',') {
        Some((first, _)) => Some(first.into()),
        None => Some(Arc::clone(protocols)),
    }
}
