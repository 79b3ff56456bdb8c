//! Listener addresses that a node's kernel does not route as local.
//!
//! A node binds a Gateway's address whether its machine has it or not, so that keepalived or a routing daemon can move the address
//! there later. A successful bind therefore does not show that clients can connect. Nodes report the addresses that they lack.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::node::{BindAddress, Incarnation, NodeId, SocketKey};

use super::State;
use super::reconcile::Events;
use crate::outcome::Refusal;

impl State {
    /// Maximum non-local addresses per node; a longer report is refused. A node reports the lowest, and the others
    /// count as local.
    pub const NONLOCAL_ADDRESSES_KEPT: usize = 4096;

    /// Replaces the addresses that a node lacks.
    pub(super) fn report_nonlocal(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        addresses: BTreeSet<IpAddr>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        if addresses.len() > State::NONLOCAL_ADDRESSES_KEPT {
            return Err(Refusal::TooMany {
                what: "addresses in one report".to_owned(),
                limit: State::NONLOCAL_ADDRESSES_KEPT as u64,
            });
        }
        let record = self.current_incarnation(node, incarnation)?;
        events
            .locality
            .extend(record.nonlocal_addresses.symmetric_difference(&addresses));
        record.nonlocal_addresses = addresses.into();
        Ok(())
    }

    /// The socket groups on addresses that may have become reachable or unreachable.
    pub(super) fn sockets_with_changed_locality(&self, events: &Events) -> BTreeSet<SocketKey> {
        let mut addresses = events.locality.clone();
        if events.members {
            addresses.extend(self.index.allocations.all.iter());
            addresses.extend(self.nodes().flat_map(|(_, node)| node.nonlocal_addresses.iter()));
        }
        if addresses.is_empty() {
            return BTreeSet::new();
        }
        let sockets = self.index.claims.iter().map(|(socket, _)| *socket);
        sockets
            .filter(|socket| matches!(socket.address, BindAddress::Exactly(address) if addresses.contains(&address)))
            .collect()
    }
}
