//! Sends a SYN to a listener without opening a connection, so that the listener sees no session.
//!
//! A socket filter drops the SYN-ACK, and the socket's drop counter shows that it came. That needs no privilege.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use socket2::{Domain, SockFilter, Socket, Type};

/// Accepts only resets: it loads the TCP flags, and tests RST.
const ONLY_RESETS: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 13),
    SockFilter::new(0x45, 0, 1, 4),
    SockFilter::new(0x06, 0, 0, u32::MAX),
    SockFilter::new(0x06, 0, 0, 0),
];

/// `SK_MEMINFO_DROPS` in the values of `SO_MEMINFO`.
const DROPS: usize = 8;

/// A SYN under way. The kernel retransmits it until the probe is dropped.
#[derive(Debug)]
pub struct PortProbe(Socket);

/// The result of a [`PortProbe`] so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortState {
    /// The listener has answered.
    Open,
    /// A reset or an ICMP error has come.
    Refused,
    /// Nothing has come.
    Silent,
}

impl PortProbe {
    /// Sends the SYN.
    ///
    /// # Errors
    /// This host has no socket or no route for it.
    pub fn send(listener: SocketAddr) -> io::Result<PortProbe> {
        let socket = Socket::new(Domain::for_address(listener), Type::STREAM.nonblocking(), None)?;
        socket.attach_filter(&ONLY_RESETS)?;
        match socket.connect(&listener.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            Ok(()) | Err(_) => Ok(PortProbe(socket)),
        }
    }

    /// Ends the probe.
    ///
    /// # Errors
    /// The socket's state cannot be read.
    pub fn finish(self) -> io::Result<PortState> {
        let mut values = [0_u32; DROPS + 1];
        let mut length = libc::socklen_t::try_from(size_of_val(&values)).map_err(io::Error::other)?;
        // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes, the size of the live array.
        let result = unsafe {
            libc::getsockopt(
                self.0.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_MEMINFO,
                values.as_mut_ptr().cast(),
                &raw mut length,
            )
        };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(match (values[DROPS], self.0.take_error()?) {
            (1.., _) => PortState::Open,
            (0, Some(_)) => PortState::Refused,
            (0, None) => PortState::Silent,
        })
    }
}
