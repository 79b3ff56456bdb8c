//! NAT without a source pool: a flow's source is its listener's floating address, which fails over with it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::PoisonError;

use guideway_plan::values::ForwardingMode;

use super::Inputs;
use super::services::Service;
use super::source_choice::SourceChoice;
use crate::abi::{FIRST_PORT, PortSpan};

impl Inputs {
    /// Whether NAT flows to a listener's address have that address as their source.
    pub(super) fn is_listener_source(&self, address: IpAddr) -> bool {
        !self.has_source_pool[usize::from(address.is_ipv4())] && self.cluster.addresses.contains_key(&address)
    }

    /// The addresses that are the source of their own NAT listeners, and that this node holds.
    pub(super) fn listener_sources(&self) -> BTreeSet<IpAddr> {
        let nat = self
            .forwardable()
            .filter(|(service, _)| service.mode != ForwardingMode::DirectReturn);
        let addresses = nat.map(|(service, _)| service.address);
        addresses
            .filter(|address| self.cluster.held.contains(address) && self.is_listener_source(*address))
            .collect()
    }

    /// The ports of a listener's address that this node allocates: all if it is the only holder, and else its share.
    pub(super) fn nat_ports(&self, address: IpAddr) -> Option<PortSpan> {
        let services = self.services.as_ref().filter(|_| self.is_listener_source(address))?;
        let taken = || {
            services
                .ports(address)
                .chain(std::iter::once(self.config.port..=self.config.port))
        };
        let mut known = services.free_ports.lock().unwrap_or_else(PoisonError::into_inner);
        let all = *known.entry(address).or_insert_with(|| longest_gap(taken().collect()));
        let (rank, members) = if self.is_sole_holder(address) {
            (0, 1)
        } else {
            self.rank()
        };
        let count = all.count / members;
        (count > 0).then_some(PortSpan {
            first: all.first + rank * count,
            count,
        })
    }

    /// Why this node has no source address for a listener's NAT flows.
    pub(super) fn source_problem(&self, service: &Service) -> Option<String> {
        if service.preserves_client_address {
            return None;
        }
        let (address, is_ipv4) = (service.address, service.address.is_ipv4());
        if self.is_listener_source(address) {
            let message = || {
                format!("the listeners of {address} leave no ports for NAT; add an IPAddressPool with purpose Source")
            };
            return self.nat_ports(address).is_none().then(message);
        }
        let family = self
            .cluster
            .addresses
            .iter()
            .filter(|(source, _)| source.is_ipv4() == is_ipv4);
        let homes = Vec::from_iter(family.filter_map(|(_, floating)| floating.home));
        let (family, nodes) = (if is_ipv4 { "IPv4" } else { "IPv6" }, self.cluster.peers.len() + 1);
        (!homes.contains(&self.config.node)).then(|| {
            format!(
                "NAT needs an {family} source address for each of the {nodes} nodes, and there are {}; add them to an IPAddressPool with purpose Source",
                homes.len()
            )
        })
    }

    /// The ports from which this node can open flows of a listener's address to an endpoint.
    pub(super) fn port_capacity(&self, sources: &SourceChoice, address: IpAddr, endpoint: IpAddr) -> u32 {
        match self.nat_ports(address) {
            Some(ports) => ports.count,
            None => u32::try_from(sources.of(endpoint).len()).unwrap_or(1).max(1) * (65_536 - FIRST_PORT),
        }
    }

    pub(super) fn is_sole_holder(&self, address: IpAddr) -> bool {
        self.cluster.held.contains(&address) && self.holders(address).next().is_none()
    }

    /// This node's position among the members, and their number.
    pub(super) fn rank(&self) -> (u32, u32) {
        let (peers, count) = (&self.cluster.peers, |count: usize| {
            u32::try_from(count).unwrap_or(u32::MAX)
        });
        (count(peers.range(..self.config.node).count()), count(peers.len() + 1))
    }
}

/// The longest run of unprivileged ports that is in none of the ranges.
fn longest_gap(mut taken: Vec<RangeInclusive<u16>>) -> PortSpan {
    taken.sort_by_key(|range| *range.start());
    let bounds = taken
        .iter()
        .map(|range| (u32::from(*range.start()), u32::from(*range.end())));
    let (mut longest, mut first) = (PortSpan::default(), FIRST_PORT);
    for (start, end) in bounds.chain([(65_536, 65_536)]) {
        let count = start.saturating_sub(first);
        if count > longest.count {
            longest = PortSpan { first, count };
        }
        first = first.max(end + 1);
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nat_ports_avoid_every_listener() {
        for (taken, expected) in [
            (vec![(443, 443)], (1024, 64_512)),
            (vec![(7446, 7446), (5432, 5432)], (7447, 58_089)),
            (vec![(30_000, 65_535), (40_000, 40_000), (1000, 1999)], (2000, 28_000)),
            (vec![(1, 65_535)], (0, 0)),
        ] {
            let gap = longest_gap(taken.into_iter().map(|(first, last)| first..=last).collect());
            assert_eq!((gap.first, gap.count), expected);
        }
    }
}
