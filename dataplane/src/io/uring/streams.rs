//! Multishot receives and sends on TCP connections.

use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use io_uring::squeue::Flags;
use io_uring::{opcode, types};

use super::Ring;
use super::buffers::STREAMS;
use super::outgoing::Full;

/// A short send completes with its byte count. Sends never block, so the buffer is free after submission.
pub(super) const WHOLE: i32 = libc::MSG_WAITALL | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

impl Ring {
    /// A receive of this size fills a buffer, which suggests a bulk transfer.
    pub(crate) const MESSAGE_BYTES: u32 = STREAMS.length;

    /// Free entries in the submission queue.
    pub(crate) fn room(&mut self) -> usize {
        let queue = self.io.submission();
        queue.capacity() - queue.len()
    }

    /// Submits if fewer than `operations` entries are free. Does not reap completions.
    pub(crate) fn make_room(&mut self, operations: usize) {
        if self.room() < operations {
            self.enter(Duration::ZERO);
        }
    }

    /// Queues a multishot receive, which runs until EOF, an error, cancellation or buffer exhaustion. The socket must
    /// stay open until its final completion.
    pub(crate) fn receive_stream(&mut self, socket: &OwnedFd, user_data: u64) -> Result<(), Full> {
        let entry = opcode::RecvMulti::new(types::Fd(socket.as_raw_fd()), STREAMS.number)
            .build()
            .user_data(user_data);
        // SAFETY: the bytes go to buffers of the group, which live as long as the ring.
        unsafe { self.push(&entry) }
    }

    /// Queues a send of a received buffer. Only a short or failed send produces a completion. Until submission, the
    /// socket must stay open and the buffer must not be recycled.
    pub(crate) fn send_stream(
        &mut self,
        socket: &OwnedFd,
        buffer: u16,
        length: u32,
        user_data: u64,
    ) -> Result<(), Full> {
        let bytes = self.streams.first(buffer, length);
        let length = u32::try_from(bytes.len()).map_err(|_| Full)?;
        let entry = opcode::Send::new(types::Fd(socket.as_raw_fd()), bytes.as_ptr(), length)
            .flags(WHOLE)
            .build()
            .flags(Flags::SKIP_SUCCESS)
            .user_data(user_data);
        // SAFETY: the bytes lie in `streams`, which lives as long as the ring, and stay as they are until their buffer
        // is given back, which `Ring::recycle_streams` allows only after the kernel has taken the entry; it is done
        // with them then, since the send may not wait.
        unsafe { self.push(&entry) }
    }

    /// The bytes received into a buffer.
    pub(crate) fn stream(&self, buffer: u16, length: u32) -> &[u8] {
        self.streams.first(buffer, length)
    }

    /// Gives buffers back to the kernel. Only after the ring has been entered since the last send of their bytes.
    pub(crate) fn recycle_streams(&mut self, buffers: &mut Vec<u16>) {
        self.lent -= buffers.len();
        self.streams.give_all(buffers.drain(..));
    }
}
