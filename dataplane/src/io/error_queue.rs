//! Reads a UDP socket's error queue (ip(7), `IP_RECVERR`), which has one entry for each ICMP error.

use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::Errno;

use crate::io::recv_batch::NO_MESSAGE;
use crate::io::sockaddr::Control;

/// What happened to one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueuedError {
    /// The endpoint's host or a router could not deliver it, or would not.
    Unreachable,
    /// It exceeded the path MTU. The kernel has learned the MTU and fragments later datagrams.
    PacketTooBig,
    /// The send call itself failed, and has returned the error.
    Local,
}

/// Takes the oldest entry; `None` if the queue is empty.
pub(crate) fn pop(socket: &OwnedFd) -> Option<QueuedError> {
    let mut control = Control::EMPTY;
    let mut message = NO_MESSAGE.msg_hdr;
    message.msg_control = control.bytes.as_mut_ptr().cast();
    message.msg_controllen = Control::ROOM;
    let flags = libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT;
    // SAFETY: the descriptor is open for the duration of the call. The header points only at a control buffer, which is
    // as long as it says, live, and not touched otherwise before the call returns.
    if unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, flags) } < 0 {
        return None;
    }
    control.length = message.msg_controllen.min(Control::ROOM);
    Some(match control.icmp_errno() {
        Some(errno) if errno == Errno::MSGSIZE.raw_os_error() => QueuedError::PacketTooBig,
        Some(_) => QueuedError::Unreachable,
        None => QueuedError::Local,
    })
}
