//! The program's copy of the routing tables. `bpf_fib_lookup` is restricted to GPL programs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use aya::maps::lpm_trie::{Key, LpmTrie};
use aya::maps::{Map, MapData, MapError};
use guideway_netlink::{RouteEntry, host_prefix};

use crate::abi::{self, Hop};

/// In place of an interface: the best route of the main table.
const MAIN: u32 = 0;

/// Maps a prefix to an interface.
pub(crate) struct RouteTrie {
    map: LpmTrie<MapData, abi::Route, u32>,
    /// By the key's prefix length and data.
    contents: BTreeMap<(u32, abi::Route), u32>,
}

pub(super) fn key(ifindex: u32, destination: IpAddr, prefix: u8) -> (u32, abi::Route) {
    let route = abi::Route {
        ifindex,
        is_ipv6: destination.is_ipv6().into(),
        destination: abi::address(destination),
    };
    (
        2 * u32::BITS + Ipv6Addr::BITS - u32::from(host_prefix(destination) - prefix),
        route,
    )
}

impl RouteTrie {
    pub(super) fn new(map: Map) -> Result<RouteTrie, MapError> {
        Ok(RouteTrie {
            map: map.try_into()?,
            contents: BTreeMap::new(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.contents.is_empty()
    }

    /// Each route takes up to two entries.
    pub(crate) fn replace(&mut self, routes: &[RouteEntry]) -> Result<(), MapError> {
        let mut best_last: Vec<&RouteEntry> = routes.iter().rev().collect();
        best_last.sort_by_key(|route| Reverse(route.metric));
        let mut wanted = BTreeMap::new();
        for route in best_last {
            let scopes = [route.interface].into_iter().chain(route.is_main.then_some(MAIN));
            wanted.extend(scopes.map(|scope| (key(scope, route.destination, route.prefix), route.interface)));
        }
        let gone: Vec<_> = self
            .contents
            .keys()
            .filter(|key| !wanted.contains_key(key))
            .copied()
            .collect();
        for (length, route) in gone {
            self.map.remove(&Key::new(length, route))?;
            self.contents.remove(&(length, route));
        }
        for ((length, route), ifindex) in wanted {
            if self.contents.get(&(length, route)) != Some(&ifindex) {
                self.map.insert(&Key::new(length, route), &ifindex, 0)?;
                self.contents.insert((length, route), ifindex);
            }
        }
        Ok(())
    }

    /// The interfaces of the IPv4 and IPv6 default routes; 0 for none.
    pub(crate) fn default_interfaces(&self) -> [u32; 2] {
        [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
            .map(|any| self.contents.get(&key(MAIN, any, 0)).copied().unwrap_or(0))
    }

    /// The way back to a sender whose packet arrived on an interface, as `reply_interface` in the program chooses it.
    pub(crate) fn hop_back(&self, ifindex: u32, sender: IpAddr) -> Hop {
        let lookup = |scope| {
            let (length, route) = key(scope, sender, host_prefix(sender));
            self.map.get(&Key::new(length, route), 0).ok()
        };
        Hop::new(lookup(ifindex).or_else(|| lookup(MAIN)).unwrap_or(ifindex), None)
    }
}
