//! rtnetlink requests. They take the kernel's rtnl lock, which a driver may hold for seconds, so the heartbeat thread makes none.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Deref;

pub(crate) use guideway_netlink::InterfaceAddress;
use guideway_netlink::{ANCHOR, LEASE_SECONDS, family, host_prefix};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use super::LOOPBACK;
use crate::core::LEASE;

const _: () = assert!(LEASE.as_secs() == LEASE_SECONDS as u64);

pub(crate) struct Netlink(guideway_netlink::Netlink);

impl Deref for Netlink {
    type Target = guideway_netlink::Netlink;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Netlink> {
        guideway_netlink::Netlink::open().map(Netlink)
    }

    /// Adds an address for one [`LEASE`], or renews it.
    ///
    /// It is a /32 or /128, and an IPv6 address is deprecated, so that it never becomes the source of outgoing connections.
    pub(crate) fn lease(&self, interface: u32, address: IpAddr) -> io::Result<()> {
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = LEASE_SECONDS;
        lifetimes.ifa_preferred = if address.is_ipv4() { LEASE_SECONDS } else { 0 };
        let mut message = address_message(interface, address);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        if address.is_ipv6() {
            let mut flags = AddressFlags::NoDad;
            // FRR exports only addresses that have a prefix route.
            flags.set(AddressFlags::NoPrefixRoute, interface != LOOPBACK);
            message.attributes.push(AddressAttribute::Flags(flags));
        }
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.request(RouteNetlinkMessage::NewAddress(message), flags, drop)
    }

    /// Adds [`ANCHOR`], without a lease.
    pub(crate) fn anchor(&self, interface: u32) -> io::Result<()> {
        let mut message = address_message(interface, ANCHOR.into());
        message.header.scope = AddressScope::Host;
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.request(RouteNetlinkMessage::NewAddress(message), flags, drop)
    }

    pub(crate) fn release(&self, interface: u32, address: IpAddr) -> io::Result<()> {
        self.request(
            RouteNetlinkMessage::DelAddress(address_message(interface, address)),
            NLM_F_ACK,
            drop,
        )
    }

    /// Hosts that the kernel has resolved, by interface; at most `limit` of each interface.
    pub(crate) fn ipv4_neighbours(&self, limit: usize) -> io::Result<Vec<(u32, Ipv4Addr)>> {
        let mut request = NeighbourMessage::default();
        request.header.family = AddressFamily::Inet;
        let mut found: Vec<(u32, Ipv4Addr)> = Vec::new();
        self.request(RouteNetlinkMessage::GetNeighbour(request), NLM_F_DUMP, |message| {
            let RouteNetlinkMessage::NewNeighbour(message) = message else {
                return;
            };
            let (interface, state) = (message.header.ifindex, message.header.state);
            let is_useless = matches!(
                state,
                NeighbourState::Incomplete | NeighbourState::Failed | NeighbourState::NoArp
            );
            if is_useless || found.iter().filter(|(other, _)| *other == interface).count() >= limit {
                return;
            }
            for attribute in message.attributes {
                if let NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) = attribute {
                    found.push((interface, address));
                }
            }
        })?;
        Ok(found)
    }

    /// The next hop toward an address that is on no network: that of the default route.
    pub(crate) fn gateway(&self, ipv4: bool) -> Option<IpAddr> {
        let nowhere: IpAddr = match ipv4 {
            true => Ipv4Addr::new(240, 0, 0, 1).into(),
            false => Ipv6Addr::new(0x3fff, 0xfff, 0, 0, 0, 0, 0, 1).into(),
        };
        self.route(nowhere)?.gateway
    }
}

fn address_message(interface: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.prefix_len = host_prefix(address);
    message.header.index = interface;
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}
