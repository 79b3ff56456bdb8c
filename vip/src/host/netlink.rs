//! rtnetlink requests. They take the kernel's rtnl lock, which a driver may hold for seconds, so the heartbeat thread makes none.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, CacheInfo};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, SendFlags, SocketFlags, SocketType};

use super::LOOPBACK;
use crate::core::LEASE;

/// The largest datagram that the kernel sends in a dump.
const RESPONSE_BYTES: usize = 32 * 1024;

/// An address on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InterfaceAddress {
    pub(crate) interface: u32,
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
    /// Whether it is a host address with at most a lease's lifetime: one of this process, or of the one before it.
    pub(crate) is_lease: bool,
}

impl InterfaceAddress {
    pub(crate) fn subnet_contains(&self, other: IpAddr) -> bool {
        let common = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common >= self.prefix.into()
    }
}

pub(crate) struct Netlink(OwnedFd);

impl Netlink {
    pub(crate) fn open() -> io::Result<Netlink> {
        let family = rustix::net::AddressFamily::NETLINK;
        Ok(Netlink(rustix::net::socket_with(
            family,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            None,
        )?))
    }

    /// Adds an address for one [`LEASE`], or renews it.
    ///
    /// It is a /32 or /128, and an IPv6 address is deprecated, so that it never becomes the source of outgoing connections.
    pub(crate) fn lease(&self, interface: u32, address: IpAddr) -> io::Result<()> {
        let mut lifetimes = CacheInfo::default();
        lifetimes.ifa_valid = lease_seconds();
        lifetimes.ifa_preferred = if address.is_ipv4() { lease_seconds() } else { 0 };
        let mut message = address_message(interface, address);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        if address.is_ipv6() {
            let mut flags = AddressFlags::Nodad;
            // FRR exports only addresses that have a prefix route.
            flags.set(AddressFlags::Noprefixroute, interface != LOOPBACK);
            message.attributes.push(AddressAttribute::Flags(flags));
        }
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

    pub(crate) fn addresses(&self) -> io::Result<Vec<InterfaceAddress>> {
        let mut found = Vec::new();
        self.request(
            RouteNetlinkMessage::GetAddress(AddressMessage::default()),
            NLM_F_DUMP,
            |message| {
                let RouteNetlinkMessage::NewAddress(message) = message else {
                    return;
                };
                let (mut local, mut peer, mut is_short) = (None, None, false);
                for attribute in message.attributes {
                    match attribute {
                        AddressAttribute::Local(address) => local = Some(address),
                        AddressAttribute::Address(address) => peer = Some(address),
                        AddressAttribute::CacheInfo(lifetimes) => is_short = lifetimes.ifa_valid <= lease_seconds(),
                        _ => {}
                    }
                }
                found.extend(local.or(peer).map(|address| InterfaceAddress {
                    interface: message.header.index,
                    address,
                    prefix: message.header.prefix_len,
                    is_lease: is_short && message.header.prefix_len == host_prefix(address),
                }));
            },
        )?;
        Ok(found)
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
                NeighbourState::Incomplete | NeighbourState::Failed | NeighbourState::Noarp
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
        let mut request = RouteMessage::default();
        request.header.address_family = family(nowhere);
        request.header.destination_prefix_length = host_prefix(nowhere);
        request.attributes.push(RouteAttribute::Destination(nowhere.into()));
        let mut found = None;
        let asked = self.request(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, |message| {
            let RouteNetlinkMessage::NewRoute(route) = message else {
                return;
            };
            for attribute in route.attributes {
                match attribute {
                    RouteAttribute::Gateway(RouteAddress::Inet(address)) => found = Some(address.into()),
                    RouteAttribute::Gateway(RouteAddress::Inet6(address)) => found = Some(address.into()),
                    _ => {}
                }
            }
        });
        asked.ok().and(found)
    }

    /// Sends a request and reads responses up to its acknowledgement or the end of its dump.
    fn request(
        &self,
        request: RouteNetlinkMessage,
        flags: u16,
        mut take: impl FnMut(RouteNetlinkMessage),
    ) -> io::Result<()> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = NLM_F_REQUEST | flags;
        message.finalize();
        let mut buffer = vec![0; message.buffer_len()];
        message.serialize(&mut buffer);
        rustix::net::sendto(&self.0, &buffer, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
        let mut buffer = vec![0; RESPONSE_BYTES];
        loop {
            // The kernel queues each response before the call that causes it returns.
            let (length, _) = rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::DONTWAIT)?;
            let mut rest = &buffer[..length];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
                // A message with attributes that the library does not know is skipped.
                match NetlinkMessage::<RouteNetlinkMessage>::deserialize(rest).map(|message| message.payload) {
                    Ok(NetlinkPayload::InnerMessage(message)) => take(message),
                    Ok(NetlinkPayload::Error(error)) if error.code.is_some() => return Err(error.to_io()),
                    Ok(NetlinkPayload::Error(_) | NetlinkPayload::Done(_)) => return Ok(()),
                    Ok(_) | Err(_) => {}
                }
                rest = rest.get(length.max(1).next_multiple_of(4)..).unwrap_or_default();
            }
        }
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

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() {
        AddressFamily::Inet
    } else {
        AddressFamily::Inet6
    }
}

fn host_prefix(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn lease_seconds() -> u32 {
    u32::try_from(LEASE.as_secs()).unwrap_or(u32::MAX)
}
