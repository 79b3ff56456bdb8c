//! Sends heartbeats to each peer by unicast, for switches that suppress broadcast and multicast, and for routed heartbeats.
//!
//! Each peer has a socket of its own: datagrams for a dead peer wait for ARP, and would fill a shared send buffer.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Socket, Type};

use super::link::socket;

/// Peer addresses on one link; further ones depend on broadcast.
const MAX_PEERS: usize = 32;

#[derive(Default)]
pub(super) struct Unicast(BTreeMap<SocketAddr, Socket>);

impl Unicast {
    /// A socket that cannot be opened is tried again in the next call.
    pub(super) fn set_peers(&mut self, peers: impl Iterator<Item = IpAddr>, interface: Option<&str>, port: u16) {
        let mut before = std::mem::take(&mut self.0);
        let peers = peers.take(MAX_PEERS).map(|peer| SocketAddr::new(peer, port));
        self.0.extend(
            peers.filter_map(|peer| Some((peer, before.remove(&peer).or_else(|| open(peer, interface).ok())?))),
        );
    }

    /// A socket that fails is replaced, since the node's own address may have changed.
    pub(super) fn send(&mut self, datagram: &[u8]) {
        self.0.retain(|_, socket| socket.send(datagram).is_ok());
    }
}

fn open(peer: SocketAddr, interface: Option<&str>) -> io::Result<Socket> {
    let socket = socket(Domain::for_address(peer), Type::DGRAM, None)?;
    if let Some(interface) = interface {
        socket.bind_device(Some(interface.as_bytes()))?;
    }
    // Nothing is read from it.
    socket.set_recv_buffer_size(0)?;
    // An unconnected socket would occupy its port on the floating addresses too.
    socket.connect(&peer.into())?;
    Ok(socket)
}
