//! The forwarder's part in the connections that stay in the proxy, and in the report of a move.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::NodeId;

use super::Forwarder;
use crate::session::MoveCounts;

/// The listeners that one call checks; each check walks the kernel's socket table.
const MAX_UNANSWERED: usize = 16;

impl Forwarder {
    /// Replaces the TCP ports of the peers' transports. A peer is not taken for dead while its kernel answers there, or without one.
    pub fn set_peer_ports(&self, ports: BTreeMap<NodeId, u16>) {
        self.shared.engine().inputs.peer_ports = ports;
    }

    /// The counts since an address has come to this node.
    pub fn move_counts(&self, address: IpAddr) -> MoveCounts {
        self.shared.engine().move_counts(address)
    }

    /// The proxied TCP listeners on floating addresses whose clients' SYNs never reach their socket, each with one such client. Blocks.
    pub fn blocked_listeners(&self) -> BTreeMap<SocketAddr, IpAddr> {
        let (unanswered, nodes) = {
            let mut engine = self.shared.engine();
            (engine.unanswered_listeners(), engine.inputs.peer_addresses())
        };
        let mut blocked = BTreeMap::new();
        for (listener, client) in unanswered.into_iter().take(MAX_UNANSWERED) {
            // Spoofed SYNs and those that meet a full accept queue look the same to the program.
            match guideway_netlink::is_idle_listener(listener, |peer| !nodes.contains(&peer)) {
                Ok(true) => drop(blocked.insert(listener, client)),
                Ok(false) | Err(_) => self.shared.engine().clear_unanswered(listener),
            }
        }
        blocked
    }

    /// For an in-place upgrade: what [`Forwarder::import_connections`] needs in the next process.
    pub fn export_connections(&self) -> Vec<u8> {
        self.shared.connections.lock().export()
    }

    /// Lists the proxied connections of the previous process, some of which stay there, until
    /// [`Forwarder::forget_inherited_connections`].
    pub fn import_connections(&self, connections: &[u8]) {
        self.shared.connections.lock().import(connections);
    }

    /// Whether connections of a previous process may be listed.
    pub fn has_inherited_connections(&self) -> bool {
        self.shared.connections.lock().has_inherited()
    }

    /// Call it once the previous processes have exited.
    pub fn forget_inherited_connections(&self) {
        self.shared.connections.lock().forget_inherited();
    }
}
