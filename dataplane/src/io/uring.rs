//! A worker's io_uring: multishot accepts and receives with provided buffers, and batched connects and sends.
//!
//! The kernel touches the ring's memory only inside [`Ring::enter`], because of `IORING_SETUP_DEFER_TASKRUN` and
//! non-blocking sends. So the worker owns all bytes between calls, and every submitted send has finished when the call
//! returns, except one linked to a connect.

mod accept_connect;
mod buffers;
mod outgoing;
pub(crate) mod reactor;
mod streams;

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::ptr::null_mut;
use std::time::Duration;

use io_uring::squeue::Flags;
use io_uring::{EnterFlags, IoUring, Probe, cqueue, opcode, squeue, types};
use rustix::io::Errno;

use self::accept_connect::ConnectState;
pub(crate) use self::accept_connect::Connecting;
pub(crate) use self::buffers::BufferPosition;
use self::buffers::{Buffers, DATAGRAMS, STREAMS};
use self::outgoing::Outgoing;
pub(crate) use self::outgoing::{Datagrams, Full, Sent};
use crate::io::recv_batch::NO_MESSAGE;
use crate::io::sockaddr::Control;

/// The size of the submission queue.
const SUBMISSIONS: u32 = 256;
/// The size of the completion queue. The kernel buffers any overflow.
const COMPLETIONS: u32 = 4096;
/// Room for an address in front of a datagram; `sockaddr_in6` has 28 bytes.
const NAME_ROOM: u32 = 32;

/// The metadata that a receive returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metadata {
    /// The source address and control messages.
    Sender,
    /// Control messages.
    Control,
}

/// A completion queue entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Completion {
    /// The operation's user data.
    pub(crate) user_data: u64,
    /// The byte count or the error.
    pub(crate) result: Result<u32, Errno>,
    /// The provided buffer, which the worker owns until it is recycled.
    pub(crate) buffer: Option<u16>,
    /// Whether the multishot operation continues.
    pub(crate) more: bool,
}

/// One worker's ring; used by the thread that made it alone.
pub(crate) struct Ring {
    // Declared first, so that it is dropped before the memory that the kernel refers to.
    io: IoUring,
    buffers: Buffers,
    streams: Buffers,
    /// Buffers of either group that were reaped and not given back.
    lent: usize,
    outgoing: Outgoing,
    connect_state: ConnectState,
    templates: Box<[libc::msghdr; 2]>,
}

impl std::fmt::Debug for Ring {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Ring")
            .field("io", &self.io.as_raw_fd())
            .finish_non_exhaustive()
    }
}

impl Ring {
    /// Creates a ring for the calling thread. Fails if io_uring is missing, forbidden or too old (Linux 6.1 is enough).
    pub(crate) fn new() -> io::Result<Ring> {
        let io = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_submit_all()
            .setup_cqsize(COMPLETIONS)
            .build(SUBMISSIONS)?;
        let mut probe = Probe::new();
        io.submitter().register_probe(&mut probe)?;
        for code in [
            opcode::RecvMsgMulti::CODE,
            opcode::SendMsg::CODE,
            opcode::Send::CODE,
            opcode::RecvMulti::CODE,
            opcode::AcceptMulti::CODE,
            opcode::Connect::CODE,
            opcode::AsyncCancel::CODE,
        ] {
            if !probe.is_supported(code) {
                return Err(io::Error::from(io::ErrorKind::Unsupported));
            }
        }
        let buffers = Buffers::new(DATAGRAMS);
        buffers.register(&io)?;
        let streams = Buffers::new(STREAMS);
        streams.register(&io)?;
        let template = |name| {
            let mut template = NO_MESSAGE.msg_hdr;
            template.msg_namelen = name;
            template.msg_control = null_mut();
            template.msg_controllen = Control::ROOM;
            template
        };
        Ok(Ring {
            io,
            buffers,
            streams,
            lent: 0,
            outgoing: Outgoing::new(),
            connect_state: ConnectState::new(),
            templates: Box::new([template(NAME_ROOM), template(0)]),
        })
    }

    /// Queues a multishot `recvmsg`, which runs until it fails, is cancelled or runs out of buffers. The socket must
    /// stay open until its final completion.
    pub(crate) fn receive(&mut self, socket: &OwnedFd, metadata: Metadata, user_data: u64) -> Result<(), Full> {
        let template = &self.templates[metadata as usize];
        let entry = opcode::RecvMsgMulti::new(types::Fd(socket.as_raw_fd()), template, DATAGRAMS.number)
            .build()
            .user_data(user_data);
        // SAFETY: the template is on the heap and lives as long as the ring, and says that the kernel is to write
        // nothing through it; bytes, names and control messages go to buffers of the group, which live as long.
        unsafe { self.push(&entry) }
    }

    /// Cancels the operation with this user data. Its final completion follows, unless it has already arrived.
    pub(crate) fn cancel(&mut self, user_data: u64) -> Result<(), Full> {
        let entry = opcode::AsyncCancel::new(user_data)
            .build()
            .flags(Flags::SKIP_SUCCESS)
            .user_data(NOTHING);
        // SAFETY: a cancellation refers to no memory.
        unsafe { self.push(&entry) }
    }

    /// Queues a send from the ring's buffers. Only a failure produces a completion, whose user data `user_data` derives
    /// from the message number. The socket must stay open until submission.
    pub(crate) fn send(
        &mut self,
        socket: &OwnedFd,
        sent: &Sent,
        user_data: impl FnOnce(u32) -> u64,
    ) -> Result<(), Full> {
        if self.io.submission().is_full() {
            return Err(Full);
        }
        let socket = types::Fd(socket.as_raw_fd());
        let (entry, number) = self.outgoing.put(socket, sent, &self.buffers)?;
        let entry = entry.flags(Flags::SKIP_SUCCESS).user_data(user_data(number));
        // SAFETY: the message lies in `outgoing` and its datagrams in `buffers`, where both stay as they are until they
        // are cleared or given back, which `Ring::clear` and `Ring::give_back` allow only after the kernel has taken
        // the entry; the kernel is done with a send when it has taken it, since the send may not wait.
        unsafe { self.push(&entry) }
    }

    /// Queues a one-shot poll of an epoll instance.
    pub(crate) fn watch(&mut self, epoll: &OwnedFd, user_data: u64) -> Result<(), Full> {
        let entry = opcode::PollAdd::new(types::Fd(epoll.as_raw_fd()), libc::POLLIN.cast_unsigned().into())
            .build()
            .user_data(user_data);
        // SAFETY: a poll refers to no memory.
        unsafe { self.push(&entry) }
    }

    /// Submits, runs deferred task work, and waits up to `longest` for a completion. Operations stay
    /// [queued](Ring::queued) if the completion queue is full or memory is short.
    pub(crate) fn enter(&mut self, longest: Duration) {
        let queued = self.queued();
        let wanted = u32::from(!longest.is_zero());
        let timeout = types::Timespec::from(longest);
        let argument = types::SubmitArgs::new().timespec(&timeout);
        let submitter = self.io.submitter();
        let flags = EnterFlags::GETEVENTS;
        // SAFETY: the argument is what `EXT_ARG` says it is, and lives until the call returns.
        let entered = unsafe {
            match wanted {
                0 => submitter.enter::<libc::sigset_t>(queued, 0, flags.bits(), None),
                _ => submitter.enter(queued, wanted, (flags | EnterFlags::EXT_ARG).bits(), Some(&argument)),
            }
        };
        match entered.map_err(|error| Errno::from_io_error(&error)) {
            Ok(_) | Err(Some(Errno::INTR | Errno::TIME | Errno::AGAIN | Errno::BUSY | Errno::NOMEM)) => {}
            Err(errno) => panic!(
                "io_uring_enter failed with errno {}",
                errno.map_or(0, Errno::raw_os_error)
            ),
        }
    }

    /// Operations that the kernel has not taken yet.
    pub(crate) fn queued(&mut self) -> u32 {
        u32::try_from(self.io.submission().len()).unwrap_or(u32::MAX)
    }

    /// Whether nothing waits to be submitted or reaped.
    pub(crate) fn is_empty(&mut self) -> bool {
        self.queued() == 0 && self.io.completion().is_empty()
    }

    /// Drains the completion queue in order. Accept completions are kept for [`Ring::accepted`].
    pub(crate) fn reap(&mut self, taken: &mut Vec<Completion>) {
        for entry in self.io.completion() {
            if entry.user_data() == NOTHING || self.connect_state.take(&entry) {
                continue;
            }
            let buffer = cqueue::buffer_select(entry.flags());
            self.lent += usize::from(buffer.is_some());
            taken.push(Completion {
                user_data: entry.user_data(),
                result: u32::try_from(entry.result()).map_err(|_| Errno::from_raw_os_error(-entry.result())),
                buffer,
                more: cqueue::more(entry.flags()),
            });
        }
    }

    /// Parses a received message and locates it in [`Ring::bytes`]; `None` if it is malformed.
    pub(crate) fn received(&self, buffer: u16, length: u32, metadata: Metadata) -> Option<BufferPosition> {
        let template = &self.templates[metadata as usize];
        self.buffers
            .message(buffer, length, template.msg_namelen as usize, template.msg_controllen)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.buffers.bytes()
    }

    /// A message that was sent since the last [`Ring::clear`].
    pub(crate) fn sent(&self, number: u32) -> Option<&Sent> {
        self.outgoing.sent(number)
    }

    /// Clears the sent messages. Nothing may be queued.
    pub(crate) fn clear(&mut self) {
        debug_assert_eq!(self.queued(), 0, "queued sends still refer to these messages");
        self.outgoing.clear();
    }

    /// Returns buffers to the kernel. Nothing may be queued.
    pub(crate) fn give_back(&mut self, buffers: &mut Vec<u16>) {
        debug_assert_eq!(self.queued(), 0, "queued sends still refer to these buffers");
        self.lent -= buffers.len();
        self.buffers.give_all(buffers.drain(..));
    }

    /// Releases the buffers' memory, unless any is in use.
    pub(crate) fn release(&mut self) {
        let has_unreaped = !self.io.completion().is_empty() || self.io.submission().cq_overflow();
        if self.lent == 0 && !has_unreaped {
            self.buffers.release();
            self.streams.release();
        }
        self.connect_state.release();
    }

    /// # Safety
    /// What the entry refers to must be valid until the operation's last completion.
    unsafe fn push(&mut self, entry: &squeue::Entry) -> Result<(), Full> {
        // SAFETY: the caller's promise.
        unsafe { self.io.submission().push(entry) }.map_err(|_| Full)
    }
}

/// The user data of completions that are ignored.
const NOTHING: u64 = u64::MAX;

#[cfg(test)]
mod tests;
