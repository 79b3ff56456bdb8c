//! Provided buffer rings (`IORING_REGISTER_PBUF_RING`).

use std::alloc::Layout;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::IoUring;
use io_uring::types::BufRingEntry;
use rustix::param::page_size;

use crate::io::memory;
use crate::io::recv_batch::MAX_DATAGRAM;
use crate::io::sockaddr::{Control, Name};

/// A group of equally sized buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) number: u16,
    /// The number of buffers, a power of two. When they run out, data waits in the sockets.
    count: u16,
    /// Bytes of a buffer.
    pub(super) length: u32,
    /// Padding between buffers, to avoid the cache set conflicts of a power-of-two stride.
    gap: usize,
}

/// Each buffer holds a datagram or GRO batch with its metadata. Of the 8 MiB per worker, only touched pages are
/// resident.
pub(super) const DATAGRAMS: Group = Group {
    number: 0,
    count: 128,
    length: 16 + 32 + 96 + (64 << 10),
    gap: 176,
};
/// Each buffer holds a small TCP message; 2 MiB per worker.
pub(super) const STREAMS: Group = Group {
    number: 1,
    count: 512,
    length: 4 << 10,
    gap: 192,
};

/// What the kernel writes before a datagram: four lengths, an address, control messages.
const HEAD: usize = 16 + 32 + Control::ROOM;
const _: () = assert!(
    DATAGRAMS.length as usize == MAX_DATAGRAM + HEAD,
    "a buffer holds the head and the longest datagram"
);

impl Group {
    const fn stride(self) -> usize {
        self.length as usize + self.gap
    }

    /// The layout of the buffer ring. The kernel requires page alignment, and pins whole pages; they are 16 or 64 KiB
    /// on some arm64 and POWER kernels.
    fn layout(self, page_bytes: usize) -> Layout {
        let size = usize::from(self.count) * size_of::<BufRingEntry>();
        let layout = Layout::from_size_align(size, page_bytes).unwrap_or_else(|error| panic!("{self:?}: {error}"));
        layout.pad_to_align()
    }
}

/// The buffers of one group.
pub(super) struct Buffers {
    group: Group,
    bytes: Box<[u8]>,
    list: NonNull<BufRingEntry>,
    tail: u16,
}

/// A datagram or GRO batch in a buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BufferPosition {
    /// `None` if it was not asked for.
    pub(crate) sender: Option<SocketAddr>,
    pub(crate) control: Control,
    /// The payload's byte range.
    pub(crate) bytes: Range<usize>,
}

impl Buffers {
    pub(super) fn new(group: Group) -> Buffers {
        // SAFETY: the layout has a size.
        let list = unsafe { std::alloc::alloc_zeroed(group.layout(page_size())) };
        let Some(list) = NonNull::new(list.cast()) else {
            std::alloc::handle_alloc_error(group.layout(page_size()))
        };
        let mut buffers = Buffers {
            group,
            bytes: vec![0; usize::from(group.count) * group.stride()].into_boxed_slice(),
            list,
            tail: 0,
        };
        buffers.give_all(0..group.count);
        buffers
    }

    /// Registers the buffer ring with the kernel.
    pub(super) fn register(&self, io: &IoUring) -> io::Result<()> {
        let Group { number, count, .. } = self.group;
        // SAFETY: the list has room for `count` entries, begins at a page, and lives longer than the ring: it is
        // dropped after it, with the buffers that its entries name.
        unsafe {
            io.submitter()
                .register_buf_ring_with_flags(self.list.as_ptr().expose_provenance() as u64, count, number, 0)
        }
    }

    /// Provides buffers to the kernel.
    pub(super) fn give_all(&mut self, buffers: impl IntoIterator<Item = u16>) {
        buffers.into_iter().for_each(|buffer| self.give(buffer));
        self.publish();
    }

    /// Discards the contents and releases their memory.
    pub(super) fn release(&mut self) {
        memory::release(&mut self.bytes);
    }

    /// Puts a buffer at the end of the list; the kernel sees it with [`Buffers::publish`].
    fn give(&mut self, buffer: u16) {
        let Group { count, length, .. } = self.group;
        let start = usize::from(buffer) * self.group.stride();
        let Some(bytes) = self.bytes.get_mut(start..start + length as usize) else {
            return;
        };
        let address = bytes.as_mut_ptr().expose_provenance() as u64;
        // SAFETY: the index is in bounds and the entry is not aliased: the kernel reads an entry only after the tail
        // has passed it, and has read this one before it named the buffer that is given back.
        let entry = unsafe { &mut *self.list.as_ptr().add(usize::from(self.tail % count)) };
        entry.set_addr(address);
        entry.set_len(length);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
    }

    /// Publishes the tail to the kernel.
    fn publish(&self) {
        // SAFETY: the first entry is initialised, and the field that its padding serves as is an aligned `u16` that is
        // only ever used as an atomic after the ring exists; it lives as long as `self`.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.list.as_ptr()).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Up to `length` bytes of a buffer.
    pub(super) fn first(&self, buffer: u16, length: u32) -> &[u8] {
        let start = usize::from(buffer) * self.group.stride();
        let length = length.min(self.group.length) as usize;
        self.bytes.get(start..start + length).unwrap_or_default()
    }

    /// Parses the `io_uring_recvmsg_out` in a buffer, given the space reserved for the address and control messages.
    pub(super) fn message(
        &self,
        buffer: u16,
        length: u32,
        name_room: usize,
        control_room: usize,
    ) -> Option<BufferPosition> {
        let start = usize::from(buffer) * self.group.stride();
        let end = start + (length as usize).min(MAX_DATAGRAM + HEAD);
        let written = self.bytes.get(start..end)?;
        let claimed = |field: usize| {
            let bytes = written.get(4 * field..)?.first_chunk::<4>()?;
            Some(u32::from_ne_bytes(*bytes) as usize)
        };
        let (name_length, control_length) = (claimed(0)?, claimed(1)?);
        let name_at = 16;
        let control_at = name_at + name_room;
        let bytes_at = control_at + control_room;
        let sender = if name_length > 0 && name_length <= name_room {
            let mut name = Name::EMPTY;
            let written = written.get(name_at..name_at + name_length)?;
            name.0.get_mut(..name_length)?.copy_from_slice(written);
            name.address()
        } else {
            None
        };
        let mut control = Control::EMPTY;
        if control_length > 0 {
            control.length = control_length.min(control_room).min(Control::ROOM);
            let written = written.get(control_at..control_at + control.length)?;
            control.bytes.get_mut(..control.length)?.copy_from_slice(written);
        }
        (bytes_at <= written.len()).then(|| BufferPosition {
            sender,
            control,
            bytes: start + bytes_at..end,
        })
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: allocated with this layout; the ring that knew of it is gone.
        unsafe { std::alloc::dealloc(self.list.as_ptr().cast(), self.group.layout(page_size())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_takes_whole_pages_of_any_size() {
        for page in [4 << 10, 16 << 10, 64 << 10] {
            for group in [DATAGRAMS, STREAMS] {
                let layout = group.layout(page);
                assert_eq!((layout.align(), layout.size() % page), (page, 0), "{group:?}");
            }
        }
    }

    #[test]
    fn malformed_lengths_stay_in_bounds() {
        let mut buffers = Buffers::new(DATAGRAMS);
        let last = DATAGRAMS.count - 1;
        for length in [0, 1, 15, 16, 47, 48, 143, 144, 145, u32::MAX] {
            for claimed in [0, 1, 28, 32, 33, 96, 97, u32::MAX] {
                let start = usize::from(last) * DATAGRAMS.stride();
                for field in 0..4 {
                    let at = start + 4 * field;
                    buffers.bytes[at..at + 4].copy_from_slice(&claimed.to_ne_bytes());
                }
                let position = buffers.message(last, length, 32, Control::ROOM);
                if let Some(position) = position {
                    assert!(position.bytes.end <= buffers.bytes.len(), "{position:?}");
                    assert!(position.bytes.len() <= MAX_DATAGRAM, "{position:?}");
                }
            }
        }
        assert_eq!(
            buffers.message(DATAGRAMS.count, 200, 32, Control::ROOM),
            None,
            "there is no such buffer"
        );
    }
}
