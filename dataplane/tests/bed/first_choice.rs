//! Clients whose first choice is a known endpoint. A heavy weight alone does not ensure that, because every endpoint owns at least one row.

use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;

use guideway_maglev::{Table, Target};
use guideway_plan::flow::FlowKey;
use guideway_plan::node::Protocol;
use guideway_plan::plan::BackendSettings;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use super::{datagrams, dial_by, plans};

/// Makes the clients of a listener that its table sends to the first of its shares.
pub(crate) struct FirstChoice {
    table: Arc<Table>,
    target: Target,
    listener: SocketAddr,
}

impl FirstChoice {
    pub(crate) fn new(shares: &[plans::Share], listener: SocketAddr) -> FirstChoice {
        FirstChoice {
            table: Arc::clone(&plans::pool(shares, &BackendSettings::default()).table),
            target: shares[0].0,
            listener,
        }
    }

    /// Whether the table sends this key to the first share.
    pub(crate) fn takes_key(&self, key: FlowKey) -> bool {
        let chosen = self.table.choose(key.hash(plans::SEED)).expect("a target");
        self.table.targets()[usize::from(chosen)] == self.target
    }

    /// Whether the table sends this client to the first share, in a pool without client-IP affinity.
    pub(crate) fn takes(&self, protocol: Protocol, client: SocketAddr) -> bool {
        self.takes_key(FlowKey::five_tuple(protocol, self.listener.port(), client))
    }

    /// Connects from 127.0.0.1.
    pub(crate) fn dial(&self) -> TcpStream {
        loop {
            let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
            let socket = socket.expect("socket");
            rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).expect("bind");
            let client = rustix::net::getsockname(&socket).expect("name");
            if self.takes(Protocol::Tcp, SocketAddr::try_from(client).expect("address")) {
                return dial_by(socket, self.listener);
            }
        }
    }

    /// A UDP client on 127.0.0.1.
    pub(crate) fn client(&self) -> UdpSocket {
        self.client_from(datagrams::client)
    }

    /// The first suitable UDP client that `bind` returns.
    pub(crate) fn client_from(&self, bind: impl Fn() -> UdpSocket) -> UdpSocket {
        loop {
            let socket = bind();
            if self.takes(Protocol::Udp, socket.local_addr().expect("address")) {
                return socket;
            }
        }
    }
}
