//! Notifications of changes to the network configuration.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::net::netlink::SocketAddrNetlink;

use crate::Netlink;

/// `RTNLGRP_LINK`, `TC`, `IPV4_ROUTE`, `IPV4_RULE`, `IPV6_ROUTE` and `IPV6_RULE`. Addresses are left out, because each renewal of a
/// lease is announced; a new address also brings a route.
const GROUPS: [u32; 6] = [1, 4, 7, 8, 11, 19];

/// Notifications discarded in one call; further ones leave the socket readable.
const BATCH: usize = 4096;

/// A socket that becomes readable when an interface, tc filter, route or rule changes.
#[derive(Debug)]
pub struct Monitor(Netlink);

impl Monitor {
    /// Subscribes. Needs no privileges.
    pub fn open() -> io::Result<Monitor> {
        let socket = Netlink::open()?;
        rustix::net::bind(
            &socket,
            &SocketAddrNetlink::new(0, GROUPS.iter().map(|group| 1 << (group - 1)).sum()),
        )?;
        Ok(Monitor(socket))
    }

    /// Discards the pending notifications.
    pub fn clear(&self) {
        for _ in 0..BATCH {
            if rustix::net::recv(self, &mut [0; 1], RecvFlags::DONTWAIT) == Err(Errno::AGAIN) {
                break;
            }
        }
    }
}

impl AsFd for Monitor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
