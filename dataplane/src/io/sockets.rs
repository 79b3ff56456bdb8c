//! TCP socket operations. All sockets are non-blocking and close-on-exec.

pub(crate) mod repair;
pub(crate) mod tcp_info;
pub(crate) mod tuning;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::Duration;

use guideway_plan::plan::Refusal;
use rustix::io::Errno;
use rustix::net::{AddressFamily, Shutdown, SocketFlags, SocketType, sockopt};

use crate::core::selection::ConnectFailure;
use crate::io::sockaddr::Name;
use crate::io::sockets::tuning::Tuning;
use crate::io::udp_socket::is_routable;

const FLAGS: SocketFlags = SocketFlags::NONBLOCK.union(SocketFlags::CLOEXEC);
/// Below this round-trip time a window is too small to cause the 4 ms of delay that end slow start, and pacing would only cost timers.
const PACING_RTT: Duration = Duration::from_millis(4);

/// How a listening socket is bound.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listen {
    /// Address and port.
    pub(crate) address: SocketAddr,
    /// Whether the address may be missing on this machine.
    pub(crate) freebind: bool,
    /// Connections that may wait to be accepted.
    pub(crate) backlog: u32,
}

/// Fails with `EADDRINUSE` if another socket listens there, even one that would share its port.
pub(crate) fn probe(listen: Listen) -> Result<(), Errno> {
    bound(listen, false).map(drop)
}

/// A listening socket that shares its port with the others of its group. Accepted sockets inherit `TCP_NODELAY` and the
/// tuning.
pub(crate) fn listen(listen: Listen, tuning: Tuning) -> Result<OwnedFd, Errno> {
    let socket = bound(listen, true)?;
    sockopt::set_tcp_nodelay(&socket, true)?;
    tuning.tune(&socket)?;
    rustix::net::listen(&socket, i32::try_from(listen.backlog).unwrap_or(i32::MAX))?;
    Ok(socket)
}

fn bound(listen: Listen, shared: bool) -> Result<OwnedFd, Errno> {
    let socket = stream(listen.address)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, shared)?;
    if listen.address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    if listen.freebind {
        match listen.address {
            SocketAddr::V4(_) => {
                sockopt::set_ip_freebind(&socket, true)?;
                // Lets accepted connections continue sending after a floating address has left the node. IPv6 does not
                // check the source, and a process without the capability has no floating addresses.
                let _unprivileged = set_transparent(&socket).is_err();
            }
            SocketAddr::V6(_) => sockopt::set_ipv6_freebind(&socket, true)?,
        }
    }
    rustix::net::bind(&socket, &listen.address)?;
    Ok(socket)
}

/// `IP_TRANSPARENT`, which needs `CAP_NET_ADMIN` or `CAP_NET_RAW`.
fn set_transparent(socket: &OwnedFd) -> std::io::Result<()> {
    socket2::SockRef::from(socket).set_ip_transparent_v4(true)
}

/// Sets or clears `TCP_DEFER_ACCEPT` (tcp(7)), which delays the accept until data arrives or one second passes.
pub(crate) fn defer_accept(listener: &OwnedFd, defer: bool) -> Result<(), Errno> {
    let seconds = libc::c_int::from(defer);
    set_option(listener, libc::IPPROTO_TCP, libc::TCP_DEFER_ACCEPT, seconds)
}

/// Takes one connection from the accept queue.
pub(crate) fn accept(listener: &OwnedFd) -> Result<(OwnedFd, SocketAddr), Errno> {
    let (socket, peer) = rustix::net::acceptfrom_with(listener, FLAGS)?;
    let peer = peer
        .and_then(|peer| SocketAddr::try_from(peer).ok())
        .ok_or(Errno::CONNABORTED)?;
    Ok((socket, peer))
}

/// The peer's address. Unlike getpeername(2), `SO_PEERNAME` also works after a reset.
pub(crate) fn peer_address(socket: &OwnedFd) -> Result<SocketAddr, Errno> {
    let ask = |room: usize| {
        let (mut name, mut length) = (Name::EMPTY, libc::socklen_t::try_from(room).ok()?);
        let bytes = name.0.get_mut(..room)?.as_mut_ptr().cast();
        // SAFETY: the descriptor is open for the duration of the call, and the kernel writes `length` bytes at most,
        // for which the name has room.
        let result = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_PEERNAME,
                bytes,
                &raw mut length,
            )
        };
        name.address().filter(|_| result == 0)
    };
    // A buffer longer than the address is rejected, while a shorter one still reveals the family.
    match ask(size_of::<libc::sockaddr_in>()) {
        Some(SocketAddr::V6(_)) => ask(size_of::<libc::sockaddr_in6>()),
        address => address,
    }
    .ok_or(Errno::CONNABORTED)
}

/// A TCP socket of the address's family, neither bound nor connected.
pub(crate) fn stream(address: SocketAddr) -> Result<OwnedFd, Errno> {
    let family = if address.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    rustix::net::socket_with(family, SocketType::STREAM, FLAGS, None)
}

/// Sends small segments at once instead of waiting for acknowledgements of those before them (`TCP_NODELAY`).
pub(crate) fn set_nodelay(socket: &OwnedFd) {
    // Fails only on a dead socket, which the next operation reports.
    sockopt::set_tcp_nodelay(socket, true).ok();
}

/// Spreads each window over the round trip if the peer is far away. CUBIC otherwise sends it in one burst, which fills a queue on the
/// path, and HyStart takes that delay for congestion and ends slow start early. Any finite `SO_MAX_PACING_RATE` turns pacing on.
pub(crate) fn pace_if_distant(socket: &OwnedFd) {
    if tcp_info::min_rtt(socket) >= PACING_RTT {
        // Fails only on a dead socket, which the next operation reports.
        set_option(
            socket,
            libc::SOL_SOCKET,
            libc::SO_MAX_PACING_RATE,
            libc::c_ulong::MAX - 1,
        )
        .ok();
    }
}

/// Prepares a socket to connect from `source`. The handshake's final ACK is delayed until [`acknowledge`], so that the
/// first data can carry it. That saves a packet and a wake-up at the endpoint.
pub(crate) fn prepare(socket: &OwnedFd, source: Option<IpAddr>) -> Result<(), Errno> {
    sockopt::set_tcp_quickack(socket, false)?;
    if let Some(source) = source {
        set_bind_address_no_port(socket)?;
        rustix::net::bind(socket, &SocketAddr::new(source, 0))?;
    }
    Ok(())
}

/// Begins a connection; it is made, or has failed, when the socket becomes writable.
pub(crate) fn connect(socket: &OwnedFd, endpoint: SocketAddr) -> Result<(), Errno> {
    match rustix::net::connect(socket, &endpoint) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(()),
        Err(errno) => Err(errno),
    }
}

/// Sends the ACK that [`prepare`] delayed, unless data has carried it, and restores `TCP_QUICKACK` (tcp(7)). Otherwise
/// a server-first protocol would start 200 ms late.
pub(crate) fn acknowledge(socket: &OwnedFd) {
    // Fails only on a dead socket, which the next operation reports.
    sockopt::set_tcp_quickack(socket, true).ok();
}

/// Reads and clears `SO_ERROR`.
pub(crate) fn take_error(socket: &OwnedFd) -> Option<Errno> {
    match sockopt::socket_error(socket) {
        Ok(Ok(())) => None,
        Ok(Err(errno)) | Err(errno) => Some(errno),
    }
}

/// Makes the coming close send RST and drop what is not yet sent.
pub(crate) fn reset_on_close(socket: &OwnedFd) {
    // Fails only on a dead socket, which needs no reset.
    sockopt::set_socket_linger(socket, Some(Duration::ZERO)).ok();
}

/// Makes the coming close refuse a client as its listener's policy says.
pub(crate) fn refuse(socket: &OwnedFd, refusal: Refusal) {
    if refusal == Refusal::Reset || forget(socket).is_err() {
        reset_on_close(socket);
    }
}

/// Makes the next close send nothing, by `TCP_REPAIR`. Needs `CAP_NET_ADMIN`.
fn forget(socket: &OwnedFd) -> Result<(), Errno> {
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_REPAIR, 1)
}

/// Sends FIN after what is queued.
pub(crate) fn shutdown_write(socket: &OwnedFd) {
    // Fails only on a dead connection, which the next receive or event reports.
    rustix::net::shutdown(socket, Shutdown::Write).ok();
}

/// The socket's own address; unspecified if it has none any more.
pub(crate) fn local_address(socket: impl AsFd) -> SocketAddr {
    rustix::net::getsockname(socket)
        .ok()
        .and_then(|address| SocketAddr::try_from(address).ok())
        .unwrap_or(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0))
}

/// All addresses of both families.
pub(crate) const WILDCARDS: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];

/// Classifies a connect error.
pub(crate) fn connect_failure(errno: Errno, endpoint: SocketAddr) -> ConnectFailure {
    match errno {
        // The kernel has no IPv6.
        Errno::AFNOSUPPORT => ConnectFailure::Unreachable,
        // Where IPv6 is disabled there is no source address, which has the same errno as having no ephemeral port.
        Errno::ADDRNOTAVAIL if endpoint.is_ipv6() && is_routable(endpoint) == Ok(false) => ConnectFailure::Unreachable,
        Errno::CONNREFUSED | Errno::CONNRESET => ConnectFailure::Refused,
        Errno::TIMEDOUT => ConnectFailure::TimedOut,
        Errno::HOSTUNREACH | Errno::NETUNREACH | Errno::HOSTDOWN | Errno::NETDOWN | Errno::ACCESS | Errno::PERM => {
            ConnectFailure::Unreachable
        }
        Errno::ADDRNOTAVAIL | Errno::ADDRINUSE | Errno::AGAIN => ConnectFailure::NoLocalPort,
        _ if is_shortage(errno) => ConnectFailure::NoResource,
        _ => ConnectFailure::Other,
    }
}

/// Whether an error is a temporary resource shortage.
pub(crate) fn is_shortage(errno: Errno) -> bool {
    matches!(errno, Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM)
}

/// Lets `connect` choose the local port, so that one port serves many endpoints; bound without it, a port is spent for
/// all of them (ip(7), `IP_BIND_ADDRESS_NO_PORT`).
fn set_bind_address_no_port(socket: &OwnedFd) -> Result<(), Errno> {
    set_option(socket, libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, 1)
}

/// Sets an integer socket option that rustix does not know.
fn set_option(
    socket: &OwnedFd,
    level: libc::c_int,
    option: libc::c_int,
    value: impl Copy + Into<i128>,
) -> Result<(), Errno> {
    let length = libc::socklen_t::try_from(size_of_val(&value)).map_err(|_| Errno::INVAL)?;
    // SAFETY: the descriptor is open for the duration of the call, and the kernel reads `length` bytes from the
    // pointer, which points at a live integer of that size.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            std::ptr::from_ref(&value).cast(),
            length,
        )
    };
    if result == 0 {
        Ok(())
    } else {
        Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::INVAL))
    }
}
