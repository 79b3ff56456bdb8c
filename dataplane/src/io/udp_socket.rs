//! UDP socket operations. Sockets are close-on-exec and blocking, because io_uring's multishot receive needs that. Each
//! system call passes `MSG_DONTWAIT`.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, sockopt};

use crate::io::sockets::Listen;

/// The receive buffer of a listener socket, including kernel overhead. Without privileges it is capped by `rmem_max`.
/// The kernel drops and counts overflow.
const RECEIVE_BUFFER: usize = 4 << 20;
/// Send buffer of a listener socket, under the same limits. Replies that wait for ARP or NDP are charged to it, up to
/// 208 KiB for each client: as much as a socket has by default.
const SEND_BUFFER: usize = 1 << 20;
/// Maximum stray datagrams discarded after a connect.
const STRAY: usize = 64;

/// Fails with `EADDRINUSE` if another socket has the address, even with `SO_REUSEPORT`. With `beside_flows`, sockets
/// with `SO_REUSEADDR`, such as those of flows, are ignored.
pub(crate) fn probe(listen: Listen, beside_flows: bool) -> Result<(), Errno> {
    bound(listen, false, beside_flows).map(drop)
}

/// A socket that shares its port with the others of its group.
pub(crate) fn listen(listen: Listen, beside_flows: bool) -> Result<OwnedFd, Errno> {
    let socket = bound(listen, true, beside_flows)?;
    if beside_flows {
        // Only for the bind: later on it would let any other process have the port too.
        sockopt::set_socket_reuseaddr(&socket, false)?;
    }
    if listen.address.ip().is_unspecified() {
        match listen.address {
            SocketAddr::V4(_) => set(&socket, libc::IPPROTO_IP, libc::IP_PKTINFO, 1)?,
            SocketAddr::V6(_) => set(&socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1)?,
        }
    }
    // Exceeding the sysctl limit needs a capability; fall back to the limit.
    if sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER).is_err() {
        sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER)?;
    }
    if sockopt::set_socket_send_buffer_size_force(&socket, SEND_BUFFER).is_err() {
        sockopt::set_socket_send_buffer_size(&socket, SEND_BUFFER)?;
    }
    allow_fragmentation(&socket, listen.address)?;
    enable_gro(&socket);
    Ok(socket)
}

/// A socket from `local` that takes datagrams from `endpoint` alone. With `share` it may have a port that other sockets
/// of this process have toward other endpoints.
pub(crate) fn connect(endpoint: SocketAddr, local: SocketAddr, share: bool) -> Result<OwnedFd, Errno> {
    bind_and_connect(datagram(endpoint)?, endpoint, local, share)
}

/// [`connect`] from a client's address.
pub(crate) fn connect_transparent(endpoint: SocketAddr, local: SocketAddr) -> Result<OwnedFd, Errno> {
    let socket = datagram(endpoint)?;
    crate::io::transparent::enable(&socket, local.ip())?;
    bind_and_connect(socket, endpoint, local, false)
}

/// [`connect`] from a NAT source address, which this host need not hold. The caller keeps the port unique toward the endpoint.
pub(crate) fn connect_nat(endpoint: SocketAddr, local: SocketAddr) -> Result<OwnedFd, Errno> {
    let socket = datagram(endpoint)?;
    crate::io::transparent::enable(&socket, local.ip())?;
    bind_and_connect(socket, endpoint, local, true)
}

fn bind_and_connect(socket: OwnedFd, endpoint: SocketAddr, local: SocketAddr, share: bool) -> Result<OwnedFd, Errno> {
    if endpoint.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    // Without the error queue the kernel hides "soft" errors, such as the host unreachable of a machine that is
    // switched off.
    match endpoint {
        SocketAddr::V4(_) => set(&socket, libc::IPPROTO_IP, libc::IP_RECVERR, 1)?,
        SocketAddr::V6(_) => set(&socket, libc::IPPROTO_IPV6, libc::IPV6_RECVERR, 1)?,
    }
    allow_fragmentation(&socket, endpoint)?;
    if share {
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    rustix::net::bind(&socket, &local)?;
    if !share {
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    rustix::net::connect(&socket, &endpoint)?;
    discard_strays(&socket);
    Ok(socket)
}

/// Whether an errno may report an ICMP error for an earlier datagram, and not a failure of this call. These are all the
/// values that the kernel converts ICMP and ICMPv6 errors to.
pub(crate) fn is_icmp(errno: Errno) -> bool {
    is_unreachable(errno)
        || matches!(
            errno,
            Errno::MSGSIZE | Errno::NOPROTOOPT | Errno::OPNOTSUPP | Errno::PROTO
        )
}

/// Whether an errno says that the destination cannot be reached.
pub(crate) fn is_unreachable(errno: Errno) -> bool {
    matches!(
        errno,
        Errno::CONNREFUSED | Errno::HOSTUNREACH | Errno::NETUNREACH | Errno::HOSTDOWN | Errno::NONET | Errno::ACCESS
    )
}

/// Whether the kernel has a route and a source address for a destination. Sends nothing.
pub(crate) fn is_routable(destination: SocketAddr) -> Result<bool, Errno> {
    Ok(rustix::net::connect(datagram(destination)?, &destination).is_ok())
}

/// Bytes that are charged to the send buffer (udp(7), `SIOCOUTQ`).
pub(crate) fn send_queue_bytes(socket: &OwnedFd) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open for the duration of the call, and the kernel writes one integer through the
    // pointer. On failure it writes nothing, which reads as an empty queue.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    usize::try_from(bytes).unwrap_or(0)
}

/// Clears the DF bit, so that routers fragment. A relay cannot see whether the sender set it, and the sender never sees
/// the ICMP error for a relayed datagram. IPv6 has no such bit: the kernel fragments once it has learned the path MTU.
fn allow_fragmentation(socket: &OwnedFd, family_of: SocketAddr) -> Result<(), Errno> {
    match family_of {
        SocketAddr::V4(_) => set(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_DONT),
        SocketAddr::V6(_) => Ok(()),
    }
}

/// Forbids or allows fragmentation. QUIC finds its path MTU by the loss of larger datagrams (RFC 9000, 14), so they leave at their size
/// whatever path MTU the host has learned.
pub(crate) fn set_dont_fragment(socket: &OwnedFd, family_of: SocketAddr, is_set: bool) {
    let result = match (family_of, is_set) {
        (SocketAddr::V4(_), true) => set(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE),
        (SocketAddr::V4(_), false) => allow_fragmentation(socket, family_of),
        (SocketAddr::V6(_), _) => {
            let discovery = if is_set {
                libc::IPV6_PMTUDISC_PROBE
            } else {
                libc::IPV6_PMTUDISC_WANT
            };
            set(socket, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, discovery)
                .and_then(|()| set(socket, libc::IPPROTO_IPV6, libc::IPV6_DONTFRAG, is_set.into()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "failed to set path MTU discovery on a UDP socket");
    }
}

/// Enables `UDP_GRO` where supported.
pub(crate) fn enable_gro(socket: &OwnedFd) {
    // Without GRO, datagrams are received individually.
    set(socket, libc::SOL_UDP, libc::UDP_GRO, 1).ok();
}

/// Discards datagrams that arrived between bind and connect, since they may be from any source.
fn discard_strays(socket: &OwnedFd) {
    let mut byte = [0u8; 1];
    for _ in 0..STRAY {
        if rustix::net::recv(socket, &mut byte, RecvFlags::DONTWAIT).is_err() {
            return;
        }
    }
}

fn bound(listen: Listen, shared: bool, beside_flows: bool) -> Result<OwnedFd, Errno> {
    let socket = datagram(listen.address)?;
    sockopt::set_socket_reuseport(&socket, shared)?;
    sockopt::set_socket_reuseaddr(&socket, beside_flows)?;
    if listen.address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    if listen.freebind {
        match listen.address.ip() {
            IpAddr::V4(_) => sockopt::set_ip_freebind(&socket, true)?,
            IpAddr::V6(_) => sockopt::set_ipv6_freebind(&socket, true)?,
        }
    }
    rustix::net::bind(&socket, &listen.address)?;
    Ok(socket)
}

fn datagram(address: SocketAddr) -> Result<OwnedFd, Errno> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)
}

fn set(socket: &OwnedFd, level: libc::c_int, name: libc::c_int, value: libc::c_int) -> Result<(), Errno> {
    let length = libc::socklen_t::try_from(size_of_val(&value)).map_err(|_| Errno::INVAL)?;
    // SAFETY: the descriptor is open for the duration of the call, and the kernel reads `length` bytes from the
    // pointer, which points at a live integer of that size.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            name,
            std::ptr::from_ref(&value).cast(),
            length,
        )
    };
    if result == 0 { Ok(()) } else { Err(last_error()) }
}

/// The errno of the call that has just failed.
pub(crate) fn last_error() -> Errno {
    Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::INVAL)
}
