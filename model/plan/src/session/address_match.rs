//! Selects addresses, in the filters of active and closed sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use guideway_resources::network::Network;
use serde::{Deserialize, Serialize};

/// Selects addresses with their ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressMatch {
    /// Address and port.
    Socket(SocketAddr),
    /// An address or a CIDR.
    Network(Network),
    /// A port of any address.
    Port(u16),
}

/// The endpoints of the servers with one name, by namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerMatch(pub BTreeMap<String, BTreeSet<SocketAddr>>);

impl ServerMatch {
    pub(crate) fn matches(&self, namespace: &str, address: SocketAddr) -> bool {
        self.0.get(namespace).is_some_and(|own| own.contains(&address))
    }
}

impl AddressMatch {
    /// Parses `10.0.0.7:5432`, `10.0.0.7`, `10.0.0.0/8` or `:5432`.
    pub fn parse(text: &str) -> Option<AddressMatch> {
        let socket = text.parse().ok().map(AddressMatch::Socket);
        let port = || text.strip_prefix(':')?.parse().ok().map(AddressMatch::Port);
        socket
            .or_else(port)
            .or_else(|| text.parse().ok().map(AddressMatch::Network))
    }

    pub(crate) fn matches(&self, address: SocketAddr) -> bool {
        match self {
            AddressMatch::Socket(wanted) => {
                wanted.ip().to_canonical() == address.ip().to_canonical() && wanted.port() == address.port()
            }
            AddressMatch::Network(network) => network.contains(address.ip()),
            AddressMatch::Port(port) => address.port() == *port,
        }
    }
}
