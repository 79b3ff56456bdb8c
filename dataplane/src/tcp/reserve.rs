//! One spare socket per address family, so that an accepted client can be connected even when file descriptors run out.
//! A worker accepts only while it has its spares. Closing a placeholder would not do, because another thread could take
//! the descriptor.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::io::Errno;

use crate::io::sockets;

/// One worker's reserve.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    v4: Option<OwnedFd>,
    v6: Option<OwnedFd>,
    /// This machine has no IPv6, so none of its endpoints has either.
    v4_only: bool,
}

impl Reserve {
    /// Creates missing spares; returns whether all exist.
    pub(super) fn fill(&mut self) -> bool {
        if self.v4.is_none() {
            self.v4 = sockets::stream(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).ok();
        }
        if self.v6.is_none() && !self.v4_only {
            match sockets::stream(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))) {
                Ok(socket) => self.v6 = Some(socket),
                Err(errno) => self.v4_only = errno == Errno::AFNOSUPPORT,
            }
        }
        self.v4.is_some() && (self.v6.is_some() || self.v4_only)
    }

    /// A socket toward `endpoint`: a new one, or that of the reserve when there are no descriptors.
    pub(super) fn socket(&mut self, endpoint: SocketAddr) -> Result<OwnedFd, Errno> {
        let buffered = if endpoint.is_ipv4() { &mut self.v4 } else { &mut self.v6 };
        match sockets::stream(endpoint) {
            Err(errno) if sockets::is_shortage(errno) => buffered.take().ok_or(errno),
            outcome => outcome,
        }
    }
}
