//! Blocking rtnetlink requests, for the crates that work with addresses and routes. Most take the kernel's rtnl lock, which a driver
//! may hold for seconds.
#![forbid(unsafe_code)]

mod anchor;
mod clsact;
mod conntrack;
mod link;
mod monitor;
mod netfilter;
mod nftables;
mod routes;
mod sockets;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType, RouteVia};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, SendFlags, SocketFlags, SocketType};

pub use self::clsact::Filter;
pub use self::conntrack::forget_connections;
pub use self::link::Link;
pub use self::monitor::Monitor;
pub use self::nftables::{CopyRule, CopyTable};
pub use self::routes::RouteEntry;
pub use self::sockets::{TcpSocket, abort_looped_connections, is_idle_listener};

/// The index of the loopback interface in every network namespace.
pub const LOOPBACK: u32 = 1;

/// The lifetime of a floating address on an interface.
pub const LEASE_SECONDS: u32 = 2;

/// While a node runs, it keeps this address on a pool's interface that has no IPv4 address of its own, because Linux deletes an interface's IPv4 routes
/// with its last address. It has the scope `host`, so it is never a source and never answers ARP.
pub const ANCHOR: Ipv4Addr = Ipv4Addr::new(127, 103, 119, 1);

/// How often a dump is tried while other programs change what it lists.
const DUMP_TRIES: u32 = 10;

/// The largest datagram that the kernel sends in a dump.
const RESPONSE_BYTES: usize = 32 * 1024;

/// An address on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The interface's index.
    pub interface: u32,
    /// The address.
    pub address: IpAddr,
    /// The length of its subnet's prefix.
    pub prefix: u8,
    /// Whether it is a host address with at most a lease's lifetime: one of this process, or of the one before it.
    pub is_lease: bool,
}

impl InterfaceAddress {
    /// Whether its subnet contains another address.
    pub fn subnet_contains(&self, other: IpAddr) -> bool {
        share_prefix(self.address, other, self.prefix)
    }
}

fn share_prefix(one: IpAddr, other: IpAddr, prefix: u8) -> bool {
    let common = match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => return false,
    };
    common >= prefix.into()
}

/// The kernel's route to one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Whether packets for the address are delivered to this machine.
    pub is_local: bool,
    /// The index of the outgoing interface.
    pub interface: u32,
    /// The next hop, if the address is not on the interface's segment.
    pub gateway: Option<IpAddr>,
    /// The source address that the kernel would choose.
    pub source: Option<IpAddr>,
}

/// A netlink socket. Reading needs no privileges.
#[derive(Debug)]
pub struct Netlink(OwnedFd);

impl AsFd for Netlink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Netlink {
    /// Fails where `AF_NETLINK` is forbidden.
    pub fn open() -> io::Result<Netlink> {
        let family = rustix::net::AddressFamily::NETLINK;
        Ok(Netlink(rustix::net::socket_with(
            family,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            None,
        )?))
    }

    /// The addresses of all interfaces, without [`ANCHOR`].
    pub fn addresses(&self) -> io::Result<Vec<InterfaceAddress>> {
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
                        AddressAttribute::CacheInfo(lifetimes) => is_short = lifetimes.ifa_valid <= LEASE_SECONDS,
                        _ => {}
                    }
                }
                let address = local.or(peer).filter(|address| *address != ANCHOR);
                found.extend(address.map(|address| InterfaceAddress {
                    interface: message.header.index,
                    address,
                    prefix: message.header.prefix_len,
                    is_lease: is_short && message.header.prefix_len == host_prefix(address),
                }));
            },
        )?;
        Ok(found)
    }

    /// Looks an address up, as `ip route get` does. `None` if there is no route, or an unreachable, prohibit or blackhole route.
    pub fn route(&self, address: IpAddr) -> Option<Route> {
        self.route_with_mark(address, 0)
    }

    /// [`Netlink::route`] for a packet with a firewall mark.
    pub fn route_with_mark(&self, address: IpAddr, mark: u32) -> Option<Route> {
        let mut request = RouteMessage::default();
        request
            .attributes
            .extend((mark != 0).then_some(RouteAttribute::Mark(mark)));
        request.header.address_family = family(address);
        request.header.destination_prefix_length = host_prefix(address);
        request.attributes.push(RouteAttribute::Destination(address.into()));
        let mut found = None;
        let asked = self.request(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, |message| {
            let RouteNetlinkMessage::NewRoute(message) = message else {
                return;
            };
            let route = found.insert(Route::default());
            route.is_local = message.header.kind == RouteType::Local;
            for attribute in message.attributes {
                match attribute {
                    RouteAttribute::Oif(interface) => route.interface = interface,
                    RouteAttribute::Gateway(address) => route.gateway = ip(&address),
                    RouteAttribute::Via(RouteVia::Inet6(address)) => route.gateway = Some(address.into()),
                    RouteAttribute::PrefSource(address) => route.source = ip(&address),
                    _ => {}
                }
            }
        });
        asked.ok().and(found)
    }

    /// Sends a request and reads responses up to its acknowledgement or the end of its dump. A dump that a change has interrupted may lack
    /// entries, so it is repeated, and fails with [`io::ErrorKind::Interrupted`] if that happens every time.
    pub fn request(
        &self,
        request: RouteNetlinkMessage,
        flags: u16,
        take: impl FnMut(RouteNetlinkMessage),
    ) -> io::Result<()> {
        let mut tries = 0;
        loop {
            let mut responses = Vec::new();
            let result = self.request_while(request.clone(), flags, |message| {
                responses.push(message);
                true
            });
            tries += 1;
            match result {
                Err(error) if error.kind() == io::ErrorKind::Interrupted && tries < DUMP_TRIES => {}
                result => return result.map(|()| responses.into_iter().for_each(take)),
            }
        }
    }

    /// [`Netlink::request`], once, and until `take` returns false. Responses may then be left in the socket.
    pub fn request_while(
        &self,
        request: RouteNetlinkMessage,
        flags: u16,
        mut take: impl FnMut(RouteNetlinkMessage) -> bool,
    ) -> io::Result<()> {
        let mut message = NetlinkMessage::from(request);
        message.header.flags = NLM_F_REQUEST | flags;
        let mut buffer = Vec::new();
        message.emit(&mut buffer).map_err(io::Error::other)?;
        rustix::net::sendto(&self.0, &buffer, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
        let (mut buffer, mut is_interrupted) = (vec![0; RESPONSE_BYTES], false);
        loop {
            // The kernel queues each response before the call that causes it returns.
            let (length, _) = rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::DONTWAIT)?;
            let mut rest = &buffer[..length];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
                is_interrupted |= NetlinkBuffer::new(rest).is_ok_and(|message| message.flags() & NLM_F_DUMP_INTR != 0);
                // A message with attributes that the library does not know is skipped.
                match NetlinkMessage::<RouteNetlinkMessage>::deserialize(rest).map(|message| message.payload) {
                    Ok(NetlinkPayload::InnerMessage(message)) => {
                        if !take(message) {
                            return Ok(());
                        }
                    }
                    Ok(NetlinkPayload::Error(error)) if !error.is_ack() => return Err(error.to_io()),
                    Ok(NetlinkPayload::Done(_)) if is_interrupted => return Err(io::ErrorKind::Interrupted.into()),
                    Ok(NetlinkPayload::Error(_) | NetlinkPayload::Done(_)) => return Ok(()),
                    Ok(_) | Err(_) => {}
                }
                rest = rest.get(length.max(1).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}

/// The family of an address.
pub fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() {
        AddressFamily::Inet
    } else {
        AddressFamily::Inet6
    }
}

/// The prefix length of a single address.
pub fn host_prefix(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}
