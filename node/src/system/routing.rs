//! Asks the kernel whether it routes an address as local, as `ip route get` does.
//!
//! A test bind would not tell: `ip_nonlocal_bind`, which keepalived setups often enable, makes every bind succeed, and
//! an IPv6 `local` route delivers packets for addresses that cannot be bound.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

// From rtnetlink(7).
const NLMSG_ERROR: u16 = 2;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const NLM_F_REQUEST: u16 = 1;
const RTA_DST: u16 = 1;
const RTN_LOCAL: u8 = 2;
/// Offset of `rtmsg.rtm_type` in a message.
const ROUTE_TYPE: usize = 16 + 7;

/// A netlink socket for route lookups; it needs no privileges.
pub(crate) struct RoutingTable(OwnedFd);

impl RoutingTable {
    /// Fails where `AF_NETLINK` is forbidden.
    pub(crate) fn open() -> io::Result<RoutingTable> {
        let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        Ok(RoutingTable(socket))
    }

    /// Whether packets for this address are delivered to this machine. Does not block: the kernel answers within the
    /// send.
    pub(crate) fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        rustix::net::sendto(
            &self.0,
            &request(address),
            SendFlags::empty(),
            &SocketAddrNetlink::new(0, 0),
        )?;
        // Only the start matters; the kernel discards the rest of the message.
        let mut response = [0; 64];
        rustix::net::recv(&self.0, &mut response, RecvFlags::DONTWAIT)?;
        match u16::from_ne_bytes([response[4], response[5]]) {
            RTM_NEWROUTE => Ok(response[ROUTE_TYPE] == RTN_LOCAL),
            // No route, or an unreachable, prohibit or blackhole route.
            NLMSG_ERROR => Ok(false),
            other => Err(io::Error::other(format!("unexpected netlink message type {other}"))),
        }
    }
}

/// `nlmsghdr`, `rtmsg` and one attribute.
fn request(address: IpAddr) -> Vec<u8> {
    let (family, octets, length) = match address {
        IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec(), 4_u8),
        IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec(), 16),
    };
    let [family, _] = family.as_raw().to_le_bytes();
    [
        &(32 + u32::from(length)).to_ne_bytes()[..],
        &RTM_GETROUTE.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        &[family, 8 * length],
        &[0; 10],
        &(4 + u16::from(length)).to_ne_bytes(),
        &RTA_DST.to_ne_bytes(),
        &octets,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_local_and_reserved_addresses_are_not() {
        let table = RoutingTable::open().expect("a netlink socket");
        for (address, expected) in [
            ("127.0.0.1", true),
            ("240.0.0.1", false),
            ("127.9.9.9", true),
            ("100::1", false),
        ] {
            let found = table.is_local(address.parse().expect("an address"));
            assert_eq!(found.expect("an answer"), expected, "{address}");
        }
    }
}
