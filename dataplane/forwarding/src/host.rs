//! The machine's interfaces and routes.

mod delivery;
mod offload;
mod transparent;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) use guideway_netlink::LOOPBACK;
use guideway_netlink::{InterfaceAddress, Link, Netlink, Route, RouteEntry};

pub(crate) use self::delivery::{LocalDelivery, remove_routing};
pub(crate) use self::transparent::{Selector, TransparentDelivery};
use crate::abi::{Hop, MAX_ROUTES};

/// An Ethernet interface that has an IP address, or that an address pool names. The ports of a bond or bridge have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) mtu: u32,
    pub(crate) has_carrier: bool,
    /// Whether it is of a kind with which hosts attach containers and virtual machines.
    pub(crate) is_virtual: bool,
    /// Without floating and link-local addresses.
    pub(crate) addresses: Vec<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) interfaces: BTreeMap<u32, Interface>,
    /// The addresses of all interfaces, without floating, loopback and link-local ones.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The addresses of `interfaces`, with their prefixes.
    pub(crate) subnets: Vec<InterfaceAddress>,
    /// The NICs below them that have large receive offload.
    pub(crate) lro: Vec<String>,
    pub(crate) has_vrf: bool,
    /// Empty if there are more than the program can hold.
    pub(crate) routes: Vec<RouteEntry>,
}

/// How packets reach an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Path {
    pub(crate) hop: Hop,
    /// The address itself, or its router.
    pub(crate) neighbor: IpAddr,
    /// Whether the address is on the interface's segment.
    pub(crate) is_on_link: bool,
    /// The node's own address toward it.
    pub(crate) own: Option<IpAddr>,
}

impl Path {
    /// To one of the node's own addresses.
    pub(crate) fn local(address: IpAddr) -> Path {
        Path {
            hop: Hop::new(LOOPBACK, None),
            neighbor: address,
            is_on_link: false,
            own: Some(address),
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        self.hop.ifindex == LOOPBACK
    }
}

/// The NICs with large receive offload through which this machine receives IP traffic. Needs no privileges.
///
/// # Errors
/// The interfaces cannot be listed.
pub fn interfaces_with_lro() -> io::Result<Vec<String>> {
    Ok(Host::scan(&Netlink::open()?, &BTreeSet::new())?.lro)
}

impl Host {
    pub(crate) fn scan(netlink: &Netlink, pool_interfaces: &BTreeSet<&str>) -> io::Result<Host> {
        let (addresses, links) = (netlink.addresses()?, netlink.links()?);
        let mut interfaces = BTreeMap::new();
        for link in links.iter().filter(|link| link.is_ethernet) {
            let own = || addresses.iter().filter(|own| own.interface == link.index);
            let lasting = own().filter(|own| !own.is_lease && !is_link_local(own.address));
            let interface = Interface {
                name: link.name.clone(),
                mtu: link.mtu,
                has_carrier: link.has_carrier,
                is_virtual: matches!(link.kind.as_deref(), Some("bridge" | "veth" | "tun" | "netkit")),
                addresses: lasting.map(|own| own.address).collect(),
            };
            let is_used = own().next().is_some() || pool_interfaces.contains(link.name.as_str());
            if !interface.addresses.is_empty() || (link.controller.is_none() && is_used) {
                interfaces.insert(link.index, interface);
            }
        }
        let lasting = addresses.iter().filter(|own| !own.is_lease).map(|own| own.address);
        let is_listed = |own: &&InterfaceAddress| {
            (interfaces.get(&own.interface)).is_some_and(|interface| interface.addresses.contains(&own.address))
        };
        Ok(Host {
            subnets: addresses.iter().filter(is_listed).copied().collect(),
            addresses: lasting
                .filter(|own| !own.is_loopback() && !is_link_local(*own))
                .collect(),
            lro: offload::nics_with_lro(netlink, &links, |index| interfaces.contains_key(&index)),
            routes: Netlink::open()?.into_routes(MAX_ROUTES / 2)?.unwrap_or_default(),
            has_vrf: links.iter().any(Link::is_vrf),
            interfaces,
        })
    }

    /// The path to another machine, if it leads through an Ethernet interface.
    pub(crate) fn path(&self, netlink: &Netlink, address: IpAddr) -> Option<Path> {
        let route: Route = netlink.route(address)?;
        self.interfaces.contains_key(&route.interface).then(|| Path {
            hop: Hop::new(route.interface, Some(route.gateway.unwrap_or(address))),
            neighbor: route.gateway.unwrap_or(address),
            is_on_link: route.gateway.is_none(),
            own: route.source,
        })
    }

    /// The most specific of the host's subnets that contains an address.
    pub(crate) fn subnet_of(&self, address: IpAddr) -> Option<InterfaceAddress> {
        let has_carrier = |index| self.interfaces.get(&index).is_some_and(|found| found.has_carrier);
        let subnets = self.subnets.iter().filter(|own| own.subnet_contains(address));
        subnets
            .max_by_key(|own| (own.prefix, has_carrier(own.interface)))
            .copied()
    }

    pub(crate) fn interface_named(&self, name: &str) -> Option<u32> {
        let mut interfaces = self.interfaces.iter();
        interfaces.find_map(|(index, interface)| (interface.name == name).then_some(*index))
    }

    /// The interface toward the clients of a floating address: the pool's, the one on its subnet, that of its route, or that of the
    /// default route. The kernel is not asked for the address itself, because its answer changes while the node holds it.
    pub(crate) fn client_interface(&self, netlink: &Netlink, address: IpAddr, named: Option<&str>) -> Option<u32> {
        let routed = || {
            let usable =
                (self.routes.iter()).filter(|route| route.is_main && self.interfaces.contains_key(&route.interface));
            let matching = usable.filter(|route| route.prefix > 0 && route.contains(address));
            let best = matching.min_by_key(|route| (Reverse(route.prefix), route.metric));
            best.map(|route| route.interface)
        };
        let nowhere: IpAddr = match address {
            IpAddr::V4(_) => Ipv4Addr::new(240, 0, 0, 1).into(),
            IpAddr::V6(_) => Ipv6Addr::new(0x3fff, 0xfff, 0, 0, 0, 0, 0, 1).into(),
        };
        (named.and_then(|name| self.interface_named(name)))
            .or_else(|| Some(self.subnet_of(address)?.interface))
            .or_else(routed)
            .or_else(|| Some(self.path(netlink, nowhere)?.hop.ifindex))
    }
}

fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}
