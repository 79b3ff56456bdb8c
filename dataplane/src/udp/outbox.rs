//! The buffer for replies on their way to clients.

use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::RecvFlags;

use crate::core::flow_id::FlowId;
use crate::core::slab::Key;
use crate::io::memory;
use crate::io::recv_batch::{MAX_DATAGRAM, receive_one};
use crate::io::send_batch::{self, Addressing, Messages};

/// The buffer size. Datagrams are packed, so that a round of small ones stays in the CPU cache.
const BUFFER_BYTES: usize = 4 * MAX_DATAGRAM;
/// Maximum replies per batch.
const REPLIES: usize = 64;
/// Replies are aligned to cache lines.
const LINE: usize = 64;

/// Replies that wait to be sent. The caller flushes it when it is full.
#[derive(Debug)]
pub(super) struct Outbox {
    bytes: Box<[u8]>,
    used: usize,
    replies: Vec<Reply>,
    /// The cursor of [`Outbox::next_listener`].
    next: usize,
}

/// One datagram or GRO batch from a flow's endpoint.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) flow: Key,
    pub(super) listener: Key,
    pub(super) id: FlowId,
    pub(super) range: Range<usize>,
    /// The size of each datagram if there are several.
    pub(super) segment: Option<u16>,
    pub(super) no_gso: bool,
}

impl Outbox {
    pub(super) fn new() -> Outbox {
        Outbox {
            bytes: vec![0; BUFFER_BYTES].into_boxed_slice(),
            used: 0,
            replies: Vec::with_capacity(REPLIES),
            next: 0,
        }
    }

    /// Whether another reply may not fit.
    pub(super) fn is_full(&self) -> bool {
        self.replies.len() >= REPLIES || BUFFER_BYTES - self.used < MAX_DATAGRAM
    }

    /// Receives one reply, or a GRO batch if `has_gro` is set. Returns its byte range and segment size. The next
    /// receive overwrites it unless it is pushed.
    pub(super) fn receive(&mut self, socket: &OwnedFd, has_gro: bool) -> Result<(Range<usize>, Option<u16>), Errno> {
        let room = self
            .bytes
            .get_mut(self.used..self.used + MAX_DATAGRAM)
            .ok_or(Errno::NOBUFS)?;
        let (length, segment) = if has_gro {
            receive_one(socket, room)?
        } else {
            (rustix::net::recv(socket, room, RecvFlags::DONTWAIT)?.0, None)
        };
        Ok((self.used..self.used + length, segment))
    }

    /// Queues the reply that was received last.
    pub(super) fn push(&mut self, reply: Reply) {
        self.used = reply.range.end.next_multiple_of(LINE);
        self.push_external(reply);
    }

    /// Queues a reply whose bytes are in the ring's buffers.
    pub(super) fn push_external(&mut self, reply: Reply) {
        self.replies.push(reply);
    }

    /// Filters the replies. Call before [`Outbox::fill`].
    pub(super) fn retain(&mut self, keep: impl FnMut(&Reply) -> bool) {
        self.replies.retain(keep);
    }

    /// The next listener socket that has unsent replies.
    pub(super) fn next_listener(&mut self) -> Option<Key> {
        while let Some(reply) = self.replies.get(self.next) {
            let listener = reply.listener;
            let handled = self.replies[..self.next]
                .iter()
                .any(|earlier| earlier.listener == listener);
            self.next += 1;
            if !handled {
                return Some(listener);
            }
        }
        None
    }

    /// Adds all replies of one listener socket to `batch`.
    pub(super) fn fill(&self, listener: Key, sets_source: bool, batch: &mut Messages) {
        let mut next = 0;
        while let Some(first) = self.replies.get(next) {
            let start = next;
            next += 1;
            if first.listener != listener {
                continue;
            }
            while self.replies.get(next).is_some_and(|reply| reply.flow == first.flow) {
                next += 1;
            }
            let replies = &self.replies[start..next];
            let addressing = Addressing {
                to: Some(first.id.client()),
                from: sets_source.then(|| first.id.dialled().ip()),
                no_gso: first.no_gso,
            };
            let datagrams = replies
                .iter()
                .flat_map(|reply| send_batch::datagrams(reply.range.clone(), reply.segment));
            batch.push(start, addressing, datagrams);
        }
    }

    /// The flow of a message, by its tag.
    pub(super) fn flow(&self, tag: usize) -> Option<Key> {
        self.replies.get(tag).map(|reply| reply.flow)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Releases the buffer's memory unless replies are queued.
    pub(super) fn release(&mut self) {
        if self.replies.is_empty() {
            memory::release(&mut self.bytes);
        }
    }

    /// Empties the outbox after sending.
    pub(super) fn clear(&mut self) {
        self.replies.clear();
        self.used = 0;
        self.next = 0;
    }
}
