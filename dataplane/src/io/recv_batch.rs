//! Many datagrams from one socket with one system call (recvmmsg).

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::ptr::null_mut;

use rustix::io::Errno;

use crate::io::memory;
use crate::io::sockaddr::{Control, Name};
use crate::io::udp_socket::last_error;

/// Maximum messages per call.
pub(crate) const BATCH: usize = 32;
/// The maximum size of a datagram or GRO batch.
pub(crate) const MAX_DATAGRAM: usize = 64 << 10;
/// The distance between buffers. Not a power of two, to avoid cache set conflicts.
const STRIDE: usize = MAX_DATAGRAM + 320;

/// Buffers for one call: 2 MiB, of which only touched pages are resident.
pub(crate) struct RecvBatch {
    bytes: Box<[u8]>,
    names: Box<[Name]>,
    controls: Box<[Control]>,
    vectors: Box<[libc::iovec]>,
    headers: Box<[libc::mmsghdr]>,
}

/// One datagram or GRO batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) client: SocketAddr,
    /// The destination address, if `IP_PKTINFO` is enabled.
    pub(crate) dialled: Option<IpAddr>,
    /// The range in [`RecvBatch::bytes`].
    pub(crate) range: Range<usize>,
    /// The GRO segment size; `None` for a single datagram. The last segment may be shorter.
    pub(crate) segment: Option<u16>,
}

impl RecvBatch {
    pub(crate) fn new() -> RecvBatch {
        RecvBatch {
            bytes: vec![0; BATCH * STRIDE].into_boxed_slice(),
            names: [Name::EMPTY; BATCH].into(),
            controls: [Control::EMPTY; BATCH].into(),
            vectors: vec![NO_BYTES; BATCH].into_boxed_slice(),
            headers: vec![NO_MESSAGE; BATCH].into_boxed_slice(),
        }
    }

    /// Receives up to one batch; returns the number of messages.
    pub(crate) fn receive(&mut self, socket: &OwnedFd) -> Result<usize, Errno> {
        let buffers = self.bytes.as_chunks_mut::<STRIDE>().0.iter_mut();
        let addresses = self.names.iter_mut().zip(&mut self.controls);
        let messages = self.vectors.iter_mut().zip(&mut self.headers);
        for ((buffer, (name, control)), (vector, header)) in buffers.zip(addresses).zip(messages) {
            vector.iov_base = buffer.as_mut_ptr().cast();
            vector.iov_len = MAX_DATAGRAM;
            let message = &mut header.msg_hdr;
            message.msg_name = std::ptr::from_mut(&mut name.0).cast();
            message.msg_namelen = 28;
            message.msg_iov = vector;
            message.msg_iovlen = 1;
            message.msg_control = control.bytes.as_mut_ptr().cast();
            message.msg_controllen = Control::ROOM;
        }
        let count = libc::c_uint::try_from(self.headers.len()).map_err(|_| Errno::INVAL)?;
        // SAFETY: the descriptor is open for the duration of the call. Each of the `count` headers points at a name, a
        // control buffer and one vector with memory of `MAX_DATAGRAM` bytes, all at least as long as the header says,
        // owned by this value, apart from one another, and not touched otherwise before the call returns.
        let count = unsafe {
            libc::recvmmsg(
                socket.as_raw_fd(),
                self.headers.as_mut_ptr(),
                count,
                libc::MSG_DONTWAIT,
                null_mut(),
            )
        };
        usize::try_from(count).map_err(|_| last_error())
    }

    /// One message of the last call; `None` if its source address is invalid.
    pub(crate) fn received(&mut self, index: usize) -> Option<Received> {
        let header = self.headers.get(index)?;
        let control = self.controls.get_mut(index)?;
        control.length = header.msg_hdr.msg_controllen.min(Control::ROOM);
        let start = index * STRIDE;
        let length = (header.msg_len as usize).min(MAX_DATAGRAM);
        Some(Received {
            client: self.names.get(index)?.address()?,
            dialled: control.dialled(),
            range: start..start + length,
            segment: control.segment().filter(|segment| usize::from(*segment) < length),
        })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Discards the data and releases its memory.
    pub(crate) fn release(&mut self) {
        memory::release(&mut self.bytes);
    }
}

/// Receives one datagram or GRO batch from a connected socket; returns its length and segment size.
pub(crate) fn receive_one(socket: &OwnedFd, bytes: &mut [u8]) -> Result<(usize, Option<u16>), Errno> {
    let mut control = Control::EMPTY;
    let mut vector = libc::iovec {
        iov_base: bytes.as_mut_ptr().cast(),
        iov_len: bytes.len(),
    };
    let mut message = NO_MESSAGE.msg_hdr;
    message.msg_iov = &raw mut vector;
    message.msg_iovlen = 1;
    message.msg_control = control.bytes.as_mut_ptr().cast();
    message.msg_controllen = Control::ROOM;
    // SAFETY: the descriptor is open for the duration of the call. The header points at a control buffer and at one
    // vector over `bytes`, both as long as it says, live, exclusively borrowed and not touched otherwise before the
    // call returns.
    let length = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, libc::MSG_DONTWAIT) };
    let length = usize::try_from(length).map_err(|_| last_error())?;
    control.length = message.msg_controllen.min(Control::ROOM);
    let segment = if control.length == 0 { None } else { control.segment() };
    Ok((length, segment.filter(|segment| usize::from(*segment) < length)))
}

const NO_BYTES: libc::iovec = libc::iovec {
    iov_base: null_mut(),
    iov_len: 0,
};

/// An empty message header.
pub(crate) const NO_MESSAGE: libc::mmsghdr = libc::mmsghdr {
    msg_hdr: libc::msghdr {
        msg_name: null_mut(),
        msg_namelen: 0,
        msg_iov: null_mut(),
        msg_iovlen: 0,
        msg_control: null_mut(),
        msg_controllen: 0,
        msg_flags: 0,
    },
    msg_len: 0,
};
