//! Storage for the headers of queued sends, valid until submission.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use io_uring::{opcode, squeue, types};

use super::buffers::Buffers;
use crate::core::slab::Key;
use crate::io::recv_batch::NO_MESSAGE;
use crate::io::sockaddr::{Control, Name};

/// Maximum queued messages.
const MESSAGES: usize = 256;
/// Maximum iovecs over all queued messages.
const VECTORS: usize = 1024;

/// The queue is full until the next submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

/// One datagram or GSO batch to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    pub(crate) flow: Key,
    /// The listener socket of a reply; `None` toward the endpoint.
    pub(crate) listener: Option<Key>,
    /// `None` on a connected socket.
    pub(crate) to: Option<SocketAddr>,
    /// The source address; `None` unless the socket is bound to a wildcard.
    pub(crate) from: Option<IpAddr>,
    /// The GSO segment size.
    pub(crate) segment: Option<u16>,
    /// Where the datagrams are in the ring's buffers.
    pub(crate) datagrams: Datagrams,
}

/// The byte ranges of datagrams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Datagrams {
    One(Range<usize>),
    Many(Box<[Range<usize>]>),
}

impl Datagrams {
    pub(crate) fn of(ranges: &[Range<usize>]) -> Datagrams {
        match ranges {
            [range] => Datagrams::One(range.clone()),
            ranges => Datagrams::Many(ranges.into()),
        }
    }

    pub(crate) fn ranges(&self) -> &[Range<usize>] {
        match self {
            Datagrams::One(range) => std::slice::from_ref(range),
            Datagrams::Many(ranges) => ranges,
        }
    }
}

/// Messages since the last clearing.
pub(super) struct Outgoing {
    sent: Vec<Sent>,
    slots: Box<[Slot]>,
    /// Must never reallocate, because queued entries point into it.
    vectors: Vec<libc::iovec>,
}

#[derive(Clone, Copy)]
struct Slot {
    header: libc::msghdr,
    name: Name,
    control: Control,
}

const SLOT: Slot = Slot {
    header: NO_MESSAGE.msg_hdr,
    name: Name::EMPTY,
    control: Control::EMPTY,
};

impl Outgoing {
    pub(super) fn new() -> Outgoing {
        Outgoing {
            sent: Vec::with_capacity(MESSAGES),
            slots: vec![SLOT; MESSAGES].into_boxed_slice(),
            vectors: Vec::with_capacity(VECTORS),
        }
    }

    /// Stores a message's header; returns its submission entry and number.
    pub(super) fn put(
        &mut self,
        socket: types::Fd,
        sent: &Sent,
        buffers: &Buffers,
    ) -> Result<(squeue::Entry, u32), Full> {
        let number = self.sent.len();
        let slot = self.slots.get_mut(number).ok_or(Full)?;
        let ranges = sent.datagrams.ranges();
        if self.vectors.len() + ranges.len() > VECTORS {
            return Err(Full);
        }
        let (mut name, mut name_length) = (std::ptr::null_mut::<libc::c_void>(), 0);
        if let Some(to) = sent.to {
            (slot.name, name_length) = Name::of(to);
            name = std::ptr::from_mut(&mut slot.name.0).cast();
        }
        let bytes = |range: &Range<usize>| buffers.bytes().get(range.clone()).unwrap_or_default();
        let entry = match ranges {
            [range] if sent.from.is_none() => {
                let bytes = bytes(range);
                let length = u32::try_from(bytes.len()).map_err(|_| Full)?;
                opcode::Send::new(socket, bytes.as_ptr(), length)
                    .flags(FLAGS)
                    .dest_addr(name.cast_const().cast())
                    .dest_addr_len(name_length)
                    .build()
            }
            ranges => {
                let first = self.vectors.len();
                for range in ranges {
                    let bytes = bytes(range);
                    self.vectors.push(libc::iovec {
                        // The kernel only reads from it.
                        iov_base: bytes.as_ptr().cast_mut().cast(),
                        iov_len: bytes.len(),
                    });
                }
                slot.control.length = 0;
                if let Some(from) = sent.from {
                    slot.control.push_source(from);
                }
                if let Some(segment) = sent.segment {
                    slot.control.push_segment(segment);
                }
                slot.header = NO_MESSAGE.msg_hdr;
                slot.header.msg_name = name;
                slot.header.msg_namelen = name_length;
                slot.header.msg_iov = self.vectors[first..].as_mut_ptr();
                slot.header.msg_iovlen = ranges.len();
                if slot.control.length > 0 {
                    slot.header.msg_control = slot.control.bytes.as_mut_ptr().cast();
                    slot.header.msg_controllen = slot.control.length;
                }
                opcode::SendMsg::new(socket, &raw const slot.header)
                    .flags(FLAGS.cast_unsigned())
                    .build()
            }
        };
        self.sent.push(sent.clone());
        Ok((entry, u32::try_from(number).map_err(|_| Full)?))
    }

    pub(super) fn sent(&self, number: u32) -> Option<&Sent> {
        self.sent.get(number as usize)
    }

    pub(super) fn clear(&mut self) {
        self.sent.clear();
        self.vectors.clear();
    }
}

/// Sends never block: queueing would only delay datagrams, and their memory can be reused right after submission.
const FLAGS: i32 = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
