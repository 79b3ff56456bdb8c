//! Sockets toward endpoints that have the client's address (`IP_TRANSPARENT`, ip(7)). They need `CAP_NET_ADMIN`, and kernel forwarding's
//! program and routing rules to receive anything.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use socket2::SockRef;

/// The source address that shows `client` to `endpoint`. `None` for a client on loopback, whose address means nothing to another host.
/// Fails with `EPFNOSUPPORT` if their address families differ, which is not the endpoint's fault.
pub(crate) fn source(client: SocketAddr, endpoint: SocketAddr) -> Result<Option<IpAddr>, Errno> {
    match client.ip().to_canonical() {
        client if client.is_loopback() => Ok(None),
        client if client.is_ipv4() == endpoint.is_ipv4() => Ok(Some(client)),
        _ => Err(Errno::PFNOSUPPORT),
    }
}

/// Lets a socket bind `source`, and send from it, although it is not this host's.
pub(crate) fn enable(socket: &OwnedFd, source: IpAddr) -> Result<(), Errno> {
    let socket = SockRef::from(socket);
    let result = match source {
        IpAddr::V4(_) => socket.set_ip_transparent_v4(true),
        IpAddr::V6(_) => socket.set_ip_transparent_v6(true),
    };
    // `EPERM` would count as the endpoint's failure.
    result.map_err(|_| Errno::OPNOTSUPP)
}

/// Makes a TCP socket ready to bind the client's address, and returns that.
pub(crate) fn prepare(socket: &OwnedFd, client: SocketAddr, endpoint: SocketAddr) -> Result<Option<IpAddr>, Errno> {
    let source = source(client, endpoint)?;
    source.map_or(Ok(()), |source| enable(socket, source))?;
    Ok(source)
}
