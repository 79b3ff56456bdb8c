//! Multishot accepts, and connects with a linked first send.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use io_uring::squeue::Flags;
use io_uring::{cqueue, opcode, types};
use rustix::io::Errno;

use super::outgoing::Full;
use super::streams::WHOLE;
use super::{COMPLETIONS, Ring};
use crate::io::memory;
use crate::io::sockaddr::Name;

/// Maximum concurrent connects.
const CONNECTS: u8 = 128;

/// An accept completion.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The accept's user data.
    pub(crate) user_data: u64,
    /// The new socket or the error; `ECANCELED` after cancellation.
    pub(crate) socket: Result<OwnedFd, Errno>,
    /// Whether the multishot accept continues.
    pub(crate) more: bool,
}

/// A connect's buffer slot, held until [`Ring::end_connect`].
#[derive(Debug)]
pub(crate) struct Connecting(u8);

/// Accepts and connects that are in progress.
pub(super) struct ConnectState {
    /// The user data of active accepts, whose results are file descriptors.
    accepting: BTreeSet<u64>,
    accepted: Vec<Accepted>,
    /// Each connect's address; `first` has [`Ring::FIRST_BYTES`] for each linked send.
    names: Box<[Name]>,
    first: Box<[u8]>,
    free: Vec<Connecting>,
}

impl ConnectState {
    pub(super) fn new() -> ConnectState {
        ConnectState {
            accepting: BTreeSet::new(),
            accepted: Vec::new(),
            names: vec![Name::EMPTY; CONNECTS.into()].into(),
            first: vec![0; usize::from(CONNECTS) * Ring::FIRST_BYTES].into(),
            free: (0..CONNECTS).rev().map(Connecting).collect(),
        }
    }

    /// Releases the send buffers' memory, unless a connect is in progress.
    pub(super) fn release(&mut self) {
        if self.free.len() == usize::from(CONNECTS) {
            memory::release(&mut self.first);
        }
    }

    /// Consumes a completion if it belongs to an accept.
    pub(super) fn take(&mut self, entry: &cqueue::Entry) -> bool {
        let (user_data, more) = (entry.user_data(), cqueue::more(entry.flags()));
        if !self.accepting.contains(&user_data) {
            return false;
        }
        if !more {
            self.accepting.remove(&user_data);
        }
        let socket = match entry.result() {
            // SAFETY: an accept completes with a new descriptor that nobody else knows of, and each completion is
            // reaped once.
            descriptor @ 0.. => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
            failure => Err(Errno::from_raw_os_error(-failure)),
        };
        self.accepted.push(Accepted {
            user_data,
            socket,
            more,
        });
        true
    }
}

impl Ring {
    /// The maximum size of a linked send. A ClientHello with a post-quantum key share fits.
    pub(crate) const FIRST_BYTES: usize = 2 << 10;
    /// Maximum accepts per call, since a multishot accept stops when the completion queue is full.
    pub(crate) const MOST_ACCEPTED: u32 = COMPLETIONS;

    /// Queues a multishot accept; see [`Ring::accepted`]. Until it fails or is cancelled, the socket listens even if
    /// closed, and `user_data` must stay unique.
    pub(crate) fn accept(&mut self, listener: &OwnedFd, user_data: u64) -> Result<(), Full> {
        let entry = opcode::AcceptMulti::new(types::Fd(listener.as_raw_fd()))
            .flags(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)
            .build()
            .user_data(user_data);
        // SAFETY: an accept without an address refers to no memory.
        unsafe { self.push(&entry) }?;
        self.connect_state.accepting.insert(user_data);
        Ok(())
    }

    /// Whether [`Ring::accepted`] has something.
    pub(crate) fn has_accepted(&self) -> bool {
        !self.connect_state.accepted.is_empty()
    }

    /// Drains the reaped accept completions in order.
    pub(crate) fn accepted(&mut self) -> impl Iterator<Item = Accepted> {
        self.connect_state.accepted.drain(..)
    }

    /// Queues a connect and a linked send of up to [`Ring::FIRST_BYTES`]. One completion follows: `sent` with the byte
    /// count, or `user_data` if `first` is empty or the connect fails. The socket must stay open until then. A
    /// cancelled connect continues outside the ring, without the send.
    pub(crate) fn connect(
        &mut self,
        socket: &OwnedFd,
        (endpoint, user_data): (SocketAddr, u64),
        (first, sent): (&[u8], u64),
    ) -> Result<Connecting, Full> {
        let first = &first[..first.len().min(Ring::FIRST_BYTES)];
        let length = u32::try_from(first.len()).map_err(|_| Full)?;
        if self.room() < 2 {
            return Err(Full);
        }
        let connecting = self.connect_state.free.pop().ok_or(Full)?;
        let (index, socket) = (usize::from(connecting.0), types::Fd(socket.as_raw_fd()));
        let (name, name_length) = Name::of(endpoint);
        self.connect_state.names[index] = name;
        let name = self.connect_state.names[index].0.as_ptr().cast();
        let connect = opcode::Connect::new(socket, name, name_length)
            .build()
            .user_data(user_data);
        let bytes = &mut self.connect_state.first[index * Ring::FIRST_BYTES..][..first.len()];
        bytes.copy_from_slice(first);
        let send = opcode::Send::new(socket, bytes.as_ptr(), length).flags(WHOLE).build();
        let entries: &[_] = match first {
            [] => &[connect],
            // If a `SKIP_SUCCESS` request fails, its linked requests post no completion (io_uring_enter(2)).
            _ => &[
                connect.flags(Flags::IO_LINK | Flags::SKIP_SUCCESS),
                send.user_data(sent),
            ],
        };
        for entry in entries {
            // SAFETY: name and bytes are on the heap for as long as the ring lives, and this connect's until it is
            // ended.
            unsafe { self.push(entry) }?;
        }
        Ok(connecting)
    }

    /// Frees a connect's slot after its completion.
    pub(crate) fn end_connect(&mut self, connecting: Connecting) {
        self.connect_state.free.push(connecting);
    }
}
