//! Finds TCP sockets of any process by their port, with sock_diag(7).

use std::io;
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR};
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const TCP_ESTABLISHED: u8 = 1;
const TCP_LISTEN: u8 = 10;
/// The sizes of `nlmsghdr` and `inet_diag_sockid`.
const HEADER_BYTES: usize = 16;
const ID_BYTES: usize = 48;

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
        let socket: OwnedFd = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        )?;
        let message = [
            &72_u32.to_ne_bytes()[..],
            &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
            &(NLM_F_REQUEST | flags).to_ne_bytes(),
            &[0; 8],
            &[self.family, IPPROTO_TCP, 0, 0],
            &(1_u32 << self.state).to_ne_bytes(),
            &self.id,
        ];
        rustix::net::sendto(
            &socket,
            &message.concat(),
            SendFlags::empty(),
            &SocketAddrNetlink::new(0, 0),
        )?;
        // The rest of the datagram is discarded.
        let mut response = [0; HEADER_BYTES + 4 + ID_BYTES];
        rustix::net::recv(&socket, &mut response[..], RecvFlags::empty())?;
        if matches!(u16::from_ne_bytes([response[4], response[5]]), NLMSG_DONE | NLMSG_ERROR) {
            return Ok(None);
        }
        Ok(response.last_chunk().map(|id| TcpSocket {
            family: response[HEADER_BYTES],
            state: response[HEADER_BYTES + 1],
            id: *id,
        }))
    }
}
