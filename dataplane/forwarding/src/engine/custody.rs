//! Answers a flow's questions about the peers and the addresses: who may have seen its packets, and who should carry it.

use std::net::IpAddr;

use guideway_plan::NodeId;

use super::{Inputs, number};
use crate::abi::{Flow, mode};
use crate::lifecycle::{Peers, Receipts};
use crate::lifetime::SECOND;

/// Packets may still take the old path for this long after an address has moved.
const STALE_PATH: i64 = SECOND;

impl Inputs {
    /// The peers that answer and keep a copy of this node's flows.
    pub(super) fn replicating(&self) -> impl Iterator<Item = NodeId> {
        let peers = self
            .connected()
            .filter(|(_, status)| status.has_table && self.config.replicates);
        peers.map(|(node, _)| node)
    }

    /// Notes that some node has got or given up these addresses.
    pub(super) fn note_moves(&mut self, addresses: impl IntoIterator<Item = IpAddr>, now: i64) {
        self.moved.extend(addresses.into_iter().map(|address| (address, now)));
    }
}

impl Peers for Inputs {
    fn own(&self) -> u32 {
        number(self.config.node)
    }

    fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    fn confirmed(&self) -> i64 {
        self.receipts.confirmed_by(self.replicating().map(number))
    }

    fn is_lost(&self, node: u32) -> bool {
        node != self.own() && !self.connected().any(|(other, _)| number(other) == node)
    }

    fn holds(&self, flow: &Flow) -> bool {
        self.cluster.holds(flow.mapping.client.destination().ip())
    }

    /// Its carrier no longer has the address, and this is the first node that has.
    fn adopts(&self, flow: &Flow) -> bool {
        let (address, own) = (flow.mapping.client.destination().ip(), self.config.node);
        if flow.is_affinity_entry() || !self.cluster.holds(address) || self.receipts.is_retiring {
            return false;
        }
        let is_announced = self.cluster.addresses.contains_key(&address);
        let staying = self
            .connected()
            .filter(|(node, _)| !self.receipts.is_peer_retiring(number(*node)));
        let mut holders = staying.filter(|(_, status)| !is_announced || status.held.contains(&address));
        !self.awaits_flows_of(flow.carrier) && holders.all(|(node, _)| node > own && number(node) != flow.carrier)
    }

    fn is_shared(&self, flow: &Flow) -> bool {
        let is_shared = |address: IpAddr| {
            let has_moved = self
                .moved
                .get(&address)
                .is_some_and(|time| flow.created < time + STALE_PATH);
            has_moved || !self.cluster.held.contains(&address) || self.holders(address).next().is_some()
        };
        let (listener, source) = (
            flow.mapping.client.destination().ip(),
            flow.mapping.reply.destination().ip(),
        );
        !self.peers.is_empty()
            && (flow.was_taken_over() || is_shared(listener) || (flow.mapping.mode == mode::NAT && is_shared(source)))
    }

    fn may_miss_replies(&self, flow: &Flow) -> bool {
        let source = flow.mapping.reply.destination().ip();
        // With a preserved client address, replies may pass any node.
        if source == flow.mapping.client.source().ip() {
            return self.cluster.peers.keys().any(|node| self.is_lost(number(*node)));
        }
        let has_holder = self.cluster.held.contains(&source) || self.holders(source).next().is_some();
        !has_holder || self.holders(source).any(|node| self.is_lost(node))
    }
}
