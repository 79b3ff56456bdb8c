//! A cache of the machine's interfaces and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use guideway_netlink::Netlink;

use super::Inputs;
use crate::abi::Hop;
use crate::host::{Host, Path};
use crate::stream::Status;

pub(crate) struct Routes {
    pub(crate) netlink: Netlink,
    pub(crate) host: Host,
    /// Toward endpoints and peers.
    pub(crate) paths: BTreeMap<IpAddr, Option<Path>>,
    /// The endpoints that were found among the node's own addresses.
    local_endpoints: BTreeSet<IpAddr>,
    /// The interface toward the clients of each address, by the address and its pool's interface.
    client_interfaces: BTreeMap<(IpAddr, Option<String>), Option<u32>>,
}

impl Routes {
    pub(crate) fn open(pool_interfaces: &BTreeSet<&str>) -> io::Result<Routes> {
        let netlink = Netlink::open()?;
        Ok(Routes {
            host: Host::scan(&netlink, pool_interfaces)?,
            netlink,
            paths: BTreeMap::new(),
            local_endpoints: BTreeSet::new(),
            client_interfaces: BTreeMap::new(),
        })
    }

    pub(crate) fn path(&mut self, address: IpAddr) -> Option<Path> {
        *(self.paths.entry(address)).or_insert_with(|| self.host.path(&self.netlink, address))
    }

    /// Like [`Routes::path`], but an endpoint of NAT may also be on the node itself.
    pub(crate) fn endpoint_path(&mut self, address: IpAddr) -> Option<Path> {
        let path = self.path(address);
        if path.is_some() || !self.host.addresses.contains(&address) {
            return path;
        }
        self.local_endpoints.insert(address);
        Some(Path::local(address))
    }

    pub(crate) fn local_endpoints(&self) -> impl Iterator<Item = IpAddr> {
        self.local_endpoints.intersection(&self.host.addresses).copied()
    }

    pub(crate) fn client_interface(&mut self, address: IpAddr, named: Option<&str>) -> Option<u32> {
        let entry = self.client_interfaces.entry((address, named.map(str::to_owned)));
        *entry.or_insert_with(|| self.host.client_interface(&self.netlink, address, named))
    }

    /// One of [`Running::hops_to`], on `interface` if there is one: elsewhere a reverse path filter may drop the packet.
    pub(super) fn hop_to(&mut self, peer: &Status, is_ipv4: bool, interface: Option<u32>) -> Option<Hop> {
        let hops = self.hops_to(peer, is_ipv4).into_iter();
        hops.min_by_key(|hop| Some(hop.ifindex) != interface)
    }

    /// The next hops that are the peer itself. An IPv4 packet can have an IPv6 next hop, but not the other way round.
    pub(super) fn hops_to(&mut self, peer: &Status, is_ipv4: bool) -> Vec<Hop> {
        let addresses = peer.addresses.iter().filter(|address| is_ipv4 || address.is_ipv6());
        let paths = addresses.filter_map(|address| self.path(*address));
        paths.filter(|path| path.is_on_link).map(|path| path.hop).collect()
    }

    /// The source address of a datagram for a peer address that leaves by this hop.
    pub(super) fn source_toward(&self, inputs: &Inputs, peer: IpAddr, hop: Hop) -> Option<IpAddr> {
        let routed = self.paths.get(&peer).copied().flatten();
        let routed = routed.filter(|path| path.hop == hop).and_then(|path| path.own);
        let on_interface = self.host.interfaces.get(&hop.ifindex);
        let on_interface = on_interface.into_iter().flat_map(|interface| &interface.addresses);
        let mut candidates = routed
            .into_iter()
            .chain(on_interface.copied())
            .chain(inputs.cluster.own_address);
        candidates.find(|own| own.is_ipv4() == peer.is_ipv4())
    }

    /// The interfaces with carrier toward clients, endpoints and peers, each with an address that is reached through it.
    pub(crate) fn used_interfaces(&self) -> BTreeMap<u32, IpAddr> {
        let paths = self
            .paths
            .iter()
            .filter_map(|(address, path)| Some((path.as_ref()?.hop.ifindex, *address)));
        let clients = self
            .client_interfaces
            .iter()
            .filter_map(|((address, _), index)| Some(((*index)?, *address)));
        let has_carrier = |(index, _): &(u32, IpAddr)| {
            self.host
                .interfaces
                .get(index)
                .is_some_and(|interface| interface.has_carrier)
        };
        paths.chain(clients).filter(has_carrier).collect()
    }

    /// Returns a function that asks the kernel everything again. It may block on the kernel's rtnl lock, so it runs apart from the cache.
    pub(crate) fn survey(&self) -> impl FnOnce() -> io::Result<Routes> + use<> {
        let addresses: Vec<IpAddr> = self.paths.keys().copied().collect();
        let floating: Vec<(IpAddr, Option<String>)> = self.client_interfaces.keys().cloned().collect();
        move || {
            let mut routes = Routes::open(&floating.iter().filter_map(|(_, named)| named.as_deref()).collect())?;
            for address in addresses {
                routes.path(address);
            }
            for (address, named) in floating {
                routes.client_interface(address, named.as_deref());
            }
            Ok(routes)
        }
    }

    /// Takes over the result of a survey, and returns whether anything has changed.
    pub(crate) fn update(&mut self, found: Routes) -> bool {
        let mut has_changed = self.host != found.host;
        self.host = found.host;
        for (address, path) in &mut self.paths {
            let new = found.paths.get(address).copied().unwrap_or(*path);
            has_changed |= std::mem::replace(path, new) != new;
        }
        for (key, interface) in &mut self.client_interfaces {
            let new = found.client_interfaces.get(key).copied().unwrap_or(*interface);
            has_changed |= std::mem::replace(interface, new) != new;
        }
        has_changed
    }

    /// Forgets the addresses that are no longer `wanted`.
    pub(crate) fn retain(&mut self, wanted: impl Fn(IpAddr) -> bool) {
        self.paths.retain(|address, _| wanted(*address));
        self.local_endpoints.retain(|address| wanted(*address));
        self.client_interfaces.retain(|(address, _), _| wanted(*address));
    }
}
