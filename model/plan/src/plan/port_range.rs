//! Port ranges in a plan. A range is one [`Listener`], whose socket has the first port. No other listener of the same protocol
//! and address has a port inside it.

use std::ops::RangeInclusive;

use guideway_resources::settings::PortRange;

use super::{KeyKind, Listener, ListenerService, Pool};
use crate::node::SocketKey;

impl Listener {
    /// Its port range. With one, a session goes to the endpoint's address and the port that the client has dialed.
    pub fn port_range(&self) -> Option<PortRange> {
        match &self.service {
            ListenerService::Opaque(listener) => listener.settings.port_range,
            ListenerService::Tls(_) => None,
        }
    }

    /// The ports of its range, or its only port.
    pub fn ports(&self) -> RangeInclusive<u16> {
        let port = self.socket.port;
        self.port_range().map_or(port..=port, PortRange::ports)
    }
}

impl Pool {
    /// The socket to give [`Pool::flow_key`] for a session at `dialed`. Under client-IP affinity every port of a range counts as
    /// the first, so that a client has one endpoint on all of them.
    pub fn key_socket(&self, dialed: SocketKey, range: Option<PortRange>) -> SocketKey {
        let range = range.filter(|_| self.key_kind(dialed.protocol) == KeyKind::Client);
        SocketKey {
            port: range.map_or(dialed.port, |range| range.start),
            ..dialed
        }
    }
}
