//! The forwarder's part in the connections that stay in the proxy, and in the report of a move.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;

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

    /// The listeners on floating addresses whose clients the host's firewall drops, each with one such client. A proxied UDP listener is
    /// never among them. Blocks.
    pub fn blocked_listeners(&self) -> BTreeMap<(SocketAddr, Protocol), IpAddr> {
        let (unanswered, nodes) = {
            let mut engine = self.shared.engine();
            (engine.unanswered_listeners(), engine.inputs.peer_addresses())
        };
        let mut blocked = BTreeMap::new();
        for listener in unanswered.into_iter().take(MAX_UNANSWERED) {
            // At the proxy, spoofed SYNs and those that meet a full accept queue look the same to the program.
            let is_idle = || guideway_netlink::is_idle_listener(listener.address, |peer| !nodes.contains(&peer));
            if listener.is_forwarded || (listener.protocol == Protocol::Tcp && is_idle().unwrap_or(false)) {
                blocked.insert((listener.address, listener.protocol), listener.client);
            } else {
                self.shared.engine().clear_unanswered(&listener);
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
