//! Asks the kernel whether it routes an address as local, as `ip route get` does.
//!
//! A test bind would not tell: `ip_nonlocal_bind`, which keepalived setups often enable, makes every bind succeed, and
//! an IPv6 `local` route delivers packets for addresses that cannot be bound.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use guideway_netlink::Monitor;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};

// From rtnetlink(7).
const NLMSG_ERROR: u16 = 2;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const NLM_F_REQUEST: u16 = 1;
const RTA_DST: u16 = 1;
const RTN_LOCAL: u8 = 2;
const RTN_BROADCAST: u8 = 3;
const RTN_ANYCAST: u8 = 4;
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
        Ok(self.route_type(address)? == Some(RTN_LOCAL))
    }

    /// [`RoutingTable::is_local`], or a broadcast or anycast address that this machine shares with others.
    pub(crate) fn is_delivered_here(&self, address: IpAddr) -> io::Result<bool> {
        Ok(matches!(
            self.route_type(address)?,
            Some(RTN_LOCAL | RTN_BROADCAST | RTN_ANYCAST)
        ))
    }

    fn route_type(&self, address: IpAddr) -> io::Result<Option<u8>> {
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
            RTM_NEWROUTE => Ok(Some(response[ROUTE_TYPE])),
            // No route, or an unreachable, prohibit or blackhole route.
            NLMSG_ERROR => Ok(None),
            other => Err(io::Error::other(format!("unexpected netlink message type {other}"))),
        }
    }
}

/// Tells when the answers of a [`RoutingTable`] may have changed.
pub(crate) struct RouteChanges {
    /// `None` where `AF_NETLINK` is forbidden; a change is then assumed at every interval.
    monitor: Option<(Monitor, AsyncFd<OwnedFd>)>,
    not_before: Instant,
}

impl RouteChanges {
    /// The shortest time between two changes, because a routing daemon may make thousands.
    const INTERVAL: Duration = Duration::from_secs(1);

    pub(crate) fn subscribe() -> RouteChanges {
        let open = || {
            let monitor = Monitor::open()?;
            #[expect(deprecated, reason = "it is sound for an OwnedFd, and its replacement is unsafe")]
            let readable = AsyncFd::with_interest(monitor.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
            io::Result::Ok((monitor, readable))
        };
        RouteChanges {
            monitor: open().ok(),
            not_before: Instant::now(),
        }
    }

    /// Waits for a change since the last call. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        sleep_until(self.not_before).await;
        if let Some((monitor, readable)) = &self.monitor
            && let Ok(mut guard) = readable.readable().await
        {
            guard.clear_ready();
            monitor.clear();
        }
        self.not_before = Instant::now() + RouteChanges::INTERVAL;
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
