//! Finds and aborts TCP sockets of any process, with sock_diag(7).

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST};
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const TCP_SYN_RECV: u8 = 3;
const TCP_TIME_WAIT: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The sizes of `nlmsghdr` and `inet_diag_sockid`.
const HEADER_BYTES: usize = 16;
const ID_BYTES: usize = 48;
/// Where a response has `idiag_rqueue`.
const QUEUE_OFFSET: usize = HEADER_BYTES + 4 + ID_BYTES + 4;

/// A TCP socket in this network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSocket {
    family: u8,
    state: u8,
    /// Both ports, both addresses, the interface and the socket's cookie.
    id: [u8; ID_BYTES],
}

impl TcpSocket {
    /// An established connection that has this port at either end, or else a listener on it. The kernel walks its whole socket table.
    pub fn find(port: u16) -> io::Result<Option<TcpSocket>> {
        for (state, offset) in [(TCP_ESTABLISHED, 0), (TCP_ESTABLISHED, 2), (TCP_LISTEN, 0)] {
            for family in [AddressFamily::INET, AddressFamily::INET6] {
                let (family, mut id) = (family.as_raw().to_le_bytes()[0], [0; ID_BYTES]);
                id[offset..offset + 2].copy_from_slice(&port.to_be_bytes());
                if let Some(found) = (TcpSocket { family, state, id }).request(NLM_F_DUMP)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Whether it was connected when it was found, and still is. This is a lookup in constant time.
    pub fn is_connected(&self) -> io::Result<bool> {
        Ok(self.state == TCP_ESTABLISHED && self.request(0)? == Some(*self))
    }

    /// The first socket in the response. An error in it means that the socket is gone, or that the kernel lacks `tcp_diag`.
    fn request(&self, flags: u16) -> io::Result<Option<TcpSocket>> {
        let socket = open()?;
        self.send(&socket, (SOCK_DIAG_BY_FAMILY, flags), 1 << self.state)?;
        // The rest of the datagram is discarded.
        let mut response = [0; HEADER_BYTES + 4 + ID_BYTES];
        rustix::net::recv(&socket, &mut response[..], RecvFlags::empty())?;
        Ok(TcpSocket::parse(&response))
    }

    /// `states` has one bit for each.
    fn send(&self, socket: &OwnedFd, (kind, flags): (u16, u16), states: u32) -> io::Result<()> {
        let message = [
            &72_u32.to_ne_bytes()[..],
            &kind.to_ne_bytes(),
            &(NLM_F_REQUEST | flags).to_ne_bytes(),
            &[0; 8],
            &[self.family, IPPROTO_TCP, 0, 0],
            &states.to_ne_bytes(),
            &self.id,
        ];
        rustix::net::sendto(
            socket,
            &message.concat(),
            SendFlags::empty(),
            &SocketAddrNetlink::new(0, 0),
        )?;
        Ok(())
    }

    /// `None` for the end of a dump, and for an error.
    fn parse(message: &[u8]) -> Option<TcpSocket> {
        let (header, rest) = message.split_first_chunk::<HEADER_BYTES>()?;
        let ([family, state, ..], rest) = rest.split_first_chunk::<4>()?;
        let is_socket = u16::from_ne_bytes([header[4], header[5]]) == SOCK_DIAG_BY_FAMILY;
        let id = *rest.first_chunk().filter(|_| is_socket)?;
        Some(TcpSocket {
            family: *family,
            state: *state,
            id,
        })
    }

    /// Its own address and its peer's. An IPv6 socket has IPv4 addresses mapped.
    fn addresses(&self) -> [IpAddr; 2] {
        [4, 20].map(|offset| {
            let bytes: [u8; 16] = std::array::from_fn(|index| self.id[offset + index]);
            match u16::from(self.family) == AddressFamily::INET.as_raw() {
                true => IpAddr::from([bytes[0], bytes[1], bytes[2], bytes[3]]),
                false => IpAddr::from(bytes).to_canonical(),
            }
        })
    }

    fn is_looped(&self, address: Ipv4Addr) -> bool {
        self.addresses() == [address; 2]
    }
}

/// Aborts the TCP connections that have `address` at both ends. Needs `CAP_NET_ADMIN` and `CONFIG_INET_DIAG_DESTROY`. The kernel walks its
/// whole socket table.
pub fn abort_looped_connections(address: Ipv4Addr) -> io::Result<()> {
    let (destroy, states) = (open()?, !(1 << TCP_LISTEN | 1 << TCP_TIME_WAIT));
    let found = find_map(0, states, |socket, _| {
        let aborted = socket
            .is_looped(address)
            .then(|| socket.send(&destroy, (SOCK_DESTROY, 0), states));
        aborted?.err()
    });
    found?.map_or(Ok(()), Err)
}

/// Whether a socket listens on `local`, and neither a handshake with a peer that `counts` nor a connection waits there. The kernel walks its
/// whole socket table.
pub fn is_idle_listener(local: SocketAddr, counts: impl Fn(IpAddr) -> bool) -> io::Result<bool> {
    let mut listens = false;
    let waiting = find_map(local.port(), 1 << TCP_LISTEN | 1 << TCP_SYN_RECV, |socket, queued| {
        let [own, peer] = socket.addresses();
        let is_listener = socket.state == TCP_LISTEN;
        (own == local.ip() || own.is_unspecified()).then_some(())?;
        listens |= is_listener;
        (if is_listener { queued > 0 } else { counts(peer) }).then_some(())
    });
    Ok(waiting?.is_none() && listens)
}

/// Shows the sockets with these states to `visit`, each with the length of its receive or accept queue, until that returns a value.
/// `port` is their own, or 0 for any.
fn find_map<T>(port: u16, states: u32, mut visit: impl FnMut(TcpSocket, u32) -> Option<T>) -> io::Result<Option<T>> {
    let (dump, mut buffer) = (open()?, vec![0; 1 << 16]);
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        let (family, state, mut id) = (family.as_raw().to_le_bytes()[0], 0, [0; ID_BYTES]);
        id[..2].copy_from_slice(&port.to_be_bytes());
        TcpSocket { family, state, id }.send(&dump, (SOCK_DIAG_BY_FAMILY, NLM_F_DUMP), states)?;
        'dump: loop {
            let (length, _) = rustix::net::recv(&dump, &mut buffer[..], RecvFlags::empty())?;
            let mut rest = &buffer[..length];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
                let Some(socket) = TcpSocket::parse(rest) else {
                    break 'dump;
                };
                let queued = rest.get(QUEUE_OFFSET..).and_then(<[u8]>::first_chunk);
                if let Some(found) = visit(socket, queued.map_or(0, |bytes| u32::from_ne_bytes(*bytes))) {
                    return Ok(Some(found));
                }
                rest = rest
                    .get(length.max(HEADER_BYTES).next_multiple_of(4)..)
                    .unwrap_or_default();
            }
        }
    }
    Ok(None)
}

fn open() -> io::Result<OwnedFd> {
    let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
    Ok(rustix::net::socket_with(
        family,
        SocketType::RAW,
        flags,
        Some(netlink::SOCK_DIAG),
    )?)
}
