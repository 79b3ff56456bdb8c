//! Where second chances go, and whether this node would get them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_plan::NodeId;

use super::peer_probes::{Path, PathState};
use super::{Engine, Inputs, PeerProbes, Routes};
use crate::abi::{Hop, MAX_PEERS};
use crate::stream::Status;

/// The peers that are to announce each BGP address. All nodes announce a new address within a moment, and the router rehashes with each
/// announcement, before a peer's status can say that it has the address.
#[derive(Default)]
pub(super) struct Announcers {
    all: BTreeSet<(NodeId, IpAddr)>,
    /// The announcers whose status has not listed the address yet. Afterwards only the status counts, so that a peer can leave the ring.
    unconfirmed: BTreeSet<(NodeId, IpAddr)>,
}

impl Announcers {
    pub(super) fn confirm(&mut self, node: NodeId, status: &Status) {
        (self.unconfirmed).retain(|(peer, address)| *peer != node || !status.local.contains(address));
    }
}

impl Engine {
    pub(crate) fn set_announcers(&mut self, all: BTreeSet<(NodeId, IpAddr)>) {
        let announcers = &mut self.inputs.announcers;
        if announcers.all == all {
            return;
        }
        announcers.unconfirmed.retain(|pair| all.contains(pair));
        announcers.unconfirmed.extend(all.difference(&announcers.all));
        announcers.all = all;
        for (node, peer) in &self.inputs.peers {
            announcers.confirm(*node, &peer.status);
        }
        self.is_stale = true;
    }

    /// Whether every other node would pass this one the packets of its proxied connections.
    pub(crate) fn has_second_chance(&mut self) -> bool {
        let (inputs, Some(running)) = (&self.inputs, self.running.as_mut()) else {
            return false;
        };
        let is_listener = |address| (inputs.cluster.addresses.get(&address)).is_some_and(|found| found.home.is_none());
        if running.program.local_delivery.error.is_some()
            || running.peer_probes.filtering_interface().is_some()
            || running.bypass.bypassed().next().is_some()
            || running.peer_probes.isolated().any(|(address, _)| is_listener(address))
        {
            return false;
        }
        let families: BTreeSet<bool> = inputs.local.iter().map(IpAddr::is_ipv4).collect();
        let alive = (inputs.peers.iter()).filter(|(node, peer)| peer.is_connected || running.peer_probes.hears(**node));
        let alive: Vec<&Status> = alive
            .filter(|(_, peer)| !peer.has_just_stopped())
            .map(|(_, peer)| &peer.status)
            .collect();
        let mut is_reachable = |peer| {
            families
                .iter()
                .all(|is_ipv4| !running.program.routes.hops_to(peer, *is_ipv4).is_empty())
        };
        !alive.is_empty() && alive.into_iter().all(|peer| peer.is_running && is_reachable(peer))
    }
}

impl PeerProbes {
    /// How many other nodes may have proxied connections on an address, and the way to the next one in the ring of node numbers.
    pub(super) fn second_chance(
        &self,
        routes: &mut Routes,
        inputs: &Inputs,
        address: IpAddr,
        interface: Option<u32>,
    ) -> (u32, Hop) {
        self.ring(routes, inputs, address.is_ipv4(), interface, |node, peer| {
            peer.local.contains(&address) || inputs.announcers.unconfirmed.contains(&(node, address))
        })
    }

    /// The ways to the live peers, by the keys of `ranked_peers` in `bpf/maps.h`.
    pub(super) fn ranked_peers(&self, routes: &mut Routes, inputs: &Inputs) -> BTreeMap<u32, Hop> {
        let mut hops = BTreeMap::new();
        for (node, rank) in inputs.peers.keys().map(|node| (*node, inputs.rank_of(*node))) {
            for is_ipv4 in [true, false].into_iter().filter(|_| rank as usize <= MAX_PEERS) {
                let (found, hop) = self.ring(routes, inputs, is_ipv4, None, |other, _| other == node);
                if found > 0 {
                    hops.insert(2 * rank + u32::from(!is_ipv4), hop);
                }
            }
        }
        hops
    }

    /// [`PeerProbes::second_chance`] among the peers that `is_candidate` selects.
    pub(super) fn ring(
        &self,
        routes: &mut Routes,
        inputs: &Inputs,
        is_ipv4: bool,
        interface: Option<u32>,
        is_candidate: impl Fn(NodeId, &Status) -> bool,
    ) -> (u32, Hop) {
        let mut ring: Vec<(NodeId, Hop, PathState)> = Vec::new();
        for (node, peer) in &inputs.peers {
            if peer.status.is_running
                && is_candidate(*node, &peer.status)
                && let Some(hop) = routes.hop_to(&peer.status, is_ipv4, interface)
                && !self.filters_sources(*node, hop.ifindex)
            {
                let on = |interface| self.state(*node, Path::Segment(interface));
                // A peer that has lost the clients' segment would pass packets on by a link where reverse path filters drop them.
                let broken = interface.map(on).filter(|state| *state == PathState::Broken);
                let is_alive = !peer.liveness.is_absent && (peer.is_connected || on(hop.ifindex) == PathState::Working);
                ring.extend(is_alive.then(|| (*node, hop, broken.unwrap_or_else(|| on(hop.ifindex)))));
            }
        }
        // A broken link would keep packets from the nodes behind it. If all look broken, only the probes may be filtered.
        if ring.iter().any(|(.., state)| *state != PathState::Broken) {
            ring.retain(|(.., state)| *state != PathState::Broken);
        }
        let next = ring
            .iter()
            .find(|(node, ..)| *node > inputs.config.node)
            .or(ring.first());
        (
            u32::try_from(ring.len()).unwrap_or(0),
            next.map(|(_, hop, _)| *hop).unwrap_or_default(),
        )
    }
}
