//! Decides which addresses of the source pools reach each endpoint. The program, the proxy and the probes all follow this choice.
//!
//! An endpoint gets the first of these that exist: the addresses on its subnet or on that of its router, those on the interface toward
//! it, those that are routed to the nodes, or all of its family.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Inputs;
use super::listeners::endpoints;
use super::routes::Routes;
use crate::abi::{MAX_SOURCES, SOURCE_LISTS};
use crate::host::{Host, Path};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SourceChoice {
    /// Source addresses that this node holds: all of IPv4, all of IPv6, and then the parts that some endpoints get.
    pub(super) lists: Vec<Vec<IpAddr>>,
    /// The list of each endpoint that gets a part.
    pub(super) parts: BTreeMap<IpAddr, usize>,
}

/// Where a source address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Network {
    /// `None` for an address that is routed to the nodes.
    interface: Option<u32>,
    /// The node's own address on its subnet.
    subnet: Option<IpAddr>,
}

impl SourceChoice {
    pub(super) fn new(routes: &mut Routes, inputs: &Inputs) -> SourceChoice {
        let own = (inputs.cluster.addresses.iter()).filter(|(_, floating)| floating.home == Some(inputs.config.node));
        let network = |address, named| Network::of(&routes.host, address, named);
        let own =
            Vec::from_iter(own.map(|(address, floating)| (*address, network(*address, floating.interface.as_deref()))));
        let held = |sources: Vec<IpAddr>| {
            let held = sources
                .into_iter()
                .filter(|source| inputs.cluster.held.contains(source));
            Vec::from_iter(held.take(MAX_SOURCES))
        };
        let (mut choice, mut numbers) = (SourceChoice::default(), BTreeMap::new());
        let families = [true, false]
            .map(|is_ipv4| Vec::from_iter(own.iter().copied().filter(|(source, _)| source.is_ipv4() == is_ipv4)));
        choice.lists = Vec::from_iter(
            families
                .iter()
                .map(|family| held(family.iter().map(|(source, _)| *source).collect())),
        );
        let is_mixed = |family: &[(IpAddr, Network)]| family.windows(2).any(|pair| pair[0].1 != pair[1].1);
        let is_mixed = families.each_ref().map(|family| is_mixed(family));
        let services = inputs
            .forwardable()
            .filter(|(service, _)| is_mixed[usize::from(service.address.is_ipv6())]);
        for (_, endpoint) in services.flat_map(|(service, pool)| endpoints(service, pool)) {
            let Some(path) = routes.endpoint_path(endpoint.ip()) else {
                continue;
            };
            let key = (endpoint.is_ipv6(), Network::toward(&routes.host, path));
            let list = *numbers.entry(key).or_insert_with(|| {
                let nearest = nearest(&families[usize::from(key.0)], key.1);
                (!nearest.is_empty() && choice.lists.len() < SOURCE_LISTS).then(|| {
                    choice.lists.push(held(nearest));
                    choice.lists.len() - 1
                })
            });
            choice.parts.extend(list.map(|list| (endpoint.ip(), list)));
        }
        choice
    }

    /// The source addresses for an endpoint that this node holds.
    pub(super) fn of(&self, endpoint: IpAddr) -> &[IpAddr] {
        let list = self.parts.get(&endpoint).copied();
        (self.lists.get(list.unwrap_or(usize::from(endpoint.is_ipv6())))).map_or(&[], Vec::as_slice)
    }
}

impl Network {
    fn of(host: &Host, source: IpAddr, named: Option<&str>) -> Network {
        let subnet = host.subnet_of(source);
        Network {
            interface: (named.and_then(|name| host.interface_named(name))).or(subnet.map(|own| own.interface)),
            subnet: subnet.map(|own| own.address),
        }
    }

    fn toward(host: &Host, path: Path) -> Network {
        Network {
            interface: Some(path.hop.ifindex),
            subnet: host.subnet_of(path.neighbor).map(|own| own.address),
        }
    }
}

/// Empty if no address is nearer to the endpoint's network than the others.
fn nearest(sources: &[(IpAddr, Network)], endpoint: Network) -> Vec<IpAddr> {
    let distance = |source: &Network| match source {
        Network { subnet: Some(_), .. } if source.subnet == endpoint.subnet => Some(0),
        _ if source.interface == endpoint.interface => Some(1),
        Network { interface: None, .. } => Some(2),
        Network { .. } => None,
    };
    let least = sources.iter().filter_map(|(_, network)| distance(network)).min();
    let nearest = (sources.iter()).filter(|(_, network)| least.is_some() && distance(network) == least);
    nearest.map(|(source, _)| *source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_gets_the_nearest_sources() {
        let network = |interface, subnet: Option<u8>| Network {
            interface,
            subnet: subnet.map(|subnet| [10, 0, subnet, 1].into()),
        };
        let source = |last: u8| IpAddr::from([10, 9, 9, last]);
        let all = [
            (source(1), network(Some(2), Some(1))),
            (source(2), network(Some(2), Some(2))),
            (source(3), network(Some(3), Some(3))),
            (source(4), network(None, None)),
        ];
        for (sources, endpoint, expected) in [
            (&all[..], network(Some(2), Some(2)), vec![2]),
            (&all[..], network(Some(2), Some(7)), vec![1, 2]),
            (&all[..], network(Some(2), None), vec![1, 2]),
            (&all[..], network(Some(5), Some(5)), vec![4]),
            (&all[..3], network(Some(5), Some(5)), vec![]),
        ] {
            let expected = Vec::from_iter(expected.into_iter().map(source));
            assert_eq!(nearest(sources, endpoint), expected, "{endpoint:?}");
        }
    }
}
