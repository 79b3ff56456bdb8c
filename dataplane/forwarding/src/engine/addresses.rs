//! Writes the program's map of floating addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use aya::maps::MapError;
use guideway_plan::NodeId;

use super::{Inputs, PeerProbes, Program, number};
use crate::abi::{self, Floating, address_flag};

#[derive(Default)]
pub(super) struct Addresses {
    /// Addresses that have had a forwarded listener, and so may have flows.
    forwarded: BTreeSet<IpAddr>,
}

impl Addresses {
    /// Returns whether the address filter in the program's settings is out of date.
    pub(super) fn program_addresses(
        &mut self,
        program: &mut Program,
        peer_probes: &PeerProbes,
        inputs: &Inputs,
    ) -> Result<bool, MapError> {
        let listening: BTreeSet<IpAddr> = inputs.forwardable().map(|(service, _)| service.address).collect();
        let handing_over = inputs.forwardable().filter(|(service, _)| service.starts_in_proxy);
        let handing_over: BTreeSet<IpAddr> = handing_over.map(|(service, _)| service.address).collect();
        let undecided: BTreeSet<IpAddr> = inputs.undecided().map(|service| service.address).collect();
        let announced = &inputs.cluster.addresses;
        self.forwarded.retain(|address| announced.contains_key(address));
        self.forwarded.extend(listening);
        let all: BTreeSet<IpAddr> = announced.keys().chain(&self.forwarded).copied().collect();
        let mut wanted = BTreeMap::new();
        for address in all {
            let floating = announced.get(&address);
            let ifindex = program
                .routes
                .client_interface(address, floating.and_then(|floating| floating.interface.as_deref()));
            let home = floating.and_then(|floating| floating.home);
            let is_forwarded = self.forwarded.contains(&address);
            let nat_ports = is_forwarded.then(|| inputs.nat_ports(address)).flatten();
            let flags = [
                (is_forwarded, address_flag::FORWARDED),
                (home.is_some(), address_flag::SOURCE),
                (handing_over.contains(&address), address_flag::HANDS_OVER),
                (undecided.contains(&address), address_flag::HAS_UNDECIDED),
                (inputs.tickles.has_address(address), address_flag::HAS_LOST),
                (inputs.has_paused_peer(address), address_flag::HAS_PAUSED),
                (inputs.cluster.held.contains(&address), address_flag::HELD),
                (home == Some(inputs.config.node), address_flag::HOME),
                (
                    (home.is_some() || nat_ports.is_some()) && inputs.is_sole_holder(address),
                    address_flag::EXCLUSIVE,
                ),
                (
                    inputs.local.contains(&address) && !inputs.cluster.held.contains(&address),
                    address_flag::LOCAL,
                ),
            ];
            let (candidates, second_chance) = peer_probes.second_chance(&mut program.routes, inputs, address, ifindex);
            let value = Floating {
                flags: flags
                    .into_iter()
                    .filter(|(is_set, _)| *is_set)
                    .map(|(_, flag)| flag)
                    .sum(),
                ifindex: ifindex.unwrap_or(0),
                candidates,
                second_chance,
                nat_ports: nat_ports.unwrap_or_default(),
                home_rank: home.map_or(0, |home| inputs.rank_of(home)),
            };
            wanted.insert(abi::address(address), value);
        }
        let filter = program.address_filter();
        program.kernel.addresses.replace(wanted)?;
        Ok(filter != program.address_filter())
    }
}

impl Inputs {
    /// The source addresses from which this node may allocate ports.
    pub(super) fn own_sources(&self) -> impl Iterator<Item = IpAddr> {
        let (cluster, node) = (&self.cluster, self.config.node);
        let own = cluster
            .addresses
            .iter()
            .filter(move |(_, address)| address.home == Some(node));
        own.map(|(address, _)| *address)
            .filter(|address| cluster.held.contains(address))
    }

    /// A member's place among all members, in the order of their numbers.
    pub(super) fn rank_of(&self, node: NodeId) -> u32 {
        let earlier = self.cluster.peers.range(..node).count() + usize::from(self.config.node < node);
        u32::try_from(earlier).unwrap_or(u32::MAX)
    }

    /// The peers that held an address when they last answered.
    pub(super) fn holders(&self, address: IpAddr) -> impl Iterator<Item = u32> {
        let peers = self.peers.iter();
        let holders = peers.filter(move |(_, peer)| peer.status.held.contains(&address));
        holders.map(|(node, _)| number(*node))
    }
}
