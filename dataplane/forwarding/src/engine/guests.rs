//! Finds the interfaces toward the host's own containers and virtual machines, such as `docker0`.
//!
//! Their addresses mean nothing to the other nodes, or even name other containers there. So the program leaves their clients to the host
//! (`bpf/local_clients.h`).

use std::collections::BTreeSet;

use super::{Inputs, Routes};

impl Routes {
    /// The virtual interfaces that lead to no other node and to no client network. A node's own NIC may be a bridge or a veth too.
    pub(super) fn guest_interfaces(&mut self, inputs: &Inputs) -> BTreeSet<u32> {
        let mut shared = BTreeSet::new();
        for (address, floating) in &inputs.cluster.addresses {
            shared.extend(self.client_interface(*address, floating.interface.as_deref()));
        }
        for peer in inputs.peer_addresses() {
            // Docker gives its bridge the same address on every host.
            if !self.host.addresses.contains(&peer) {
                shared.extend(self.path(peer).map(|path| path.hop.ifindex));
            }
        }
        let defaults = self
            .host
            .routes
            .iter()
            .filter(|route| route.prefix == 0 && route.is_main);
        shared.extend(defaults.map(|route| route.interface));
        let interfaces = self.host.interfaces.iter();
        let guests = interfaces.filter(|(index, interface)| interface.is_virtual && !shared.contains(index));
        guests.map(|(index, _)| *index).collect()
    }
}
