//! How connections begin in a ring: accepts that go on by themselves, and connects with the first bytes linked to them.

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

/// Connects that are under way at most.
const CONNECTS: u8 = 128;

/// What the ring says of a listening socket.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The word that the accept was asked for with.
    pub(crate) word: u64,
    /// Or why the accept has failed; `ECANCELED` if it was cancelled.
    pub(crate) socket: Result<OwnedFd, Errno>,
    /// The accept goes on.
    pub(crate) more: bool,
}

/// What a connect has of the ring's memory until [`Ring::end_connect`].
#[derive(Debug)]
pub(crate) struct Connecting(u8);

/// Accepts and connects that are under way.
pub(super) struct Openings {
    /// Words whose completions are descriptors.
    accepting: BTreeSet<u64>,
    accepted: Vec<Accepted>,
    /// Of each connect: where to, and [`Ring::FIRST_BYTES`] for what follows it.
    names: Box<[Name]>,
    first: Box<[u8]>,
    free: Vec<Connecting>,
}

impl Openings {
    pub(super) fn new() -> Openings {
        Openings {
            accepting: BTreeSet::new(),
            accepted: Vec::new(),
            names: vec![Name::EMPTY; CONNECTS.into()].into(),
            first: vec![0; usize::from(CONNECTS) * Ring::FIRST_BYTES].into(),
            free: (0..CONNECTS).rev().map(Connecting).collect(),
        }
    }

    /// Gives the memory of first bytes back, unless a connect is under way.
    pub(super) fn release(&mut self) {
        if self.free.len() == usize::from(CONNECTS) {
            memory::release(&mut self.first);
        }
    }

    /// Keeps a completion if it is one of an accept.
    pub(super) fn take(&mut self, entry: &cqueue::Entry) -> bool {
        let (word, more) = (entry.user_data(), cqueue::more(entry.flags()));
        if !self.accepting.contains(&word) {
            return false;
        }
        if !more {
            self.accepting.remove(&word);
        }
        let socket = match entry.result() {
            // SAFETY: an accept completes with a new descriptor that nobody else knows of, and each completion is reaped once.
            descriptor @ 0.. => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
            failure => Err(Errno::from_raw_os_error(-failure)),
        };
        self.accepted.push(Accepted { word, socket, more });
        true
    }
}

impl Ring {
    /// As many bytes can be linked to a connect: a ClientHello with a post-quantum key share fits.
    pub(crate) const FIRST_BYTES: usize = 2 << 10;
    /// Connections that one call accepts at most: an accept ends when its completion finds no room.
    pub(crate) const MOST_ACCEPTED: u32 = COMPLETIONS;

    /// Asks for every connection that comes to a listening socket, until that fails or is cancelled; see [`Ring::accepted`].
    /// Until then the socket listens, even if it is closed, and no other operation may have this `word`.
    pub(crate) fn accept(&mut self, listener: &OwnedFd, word: u64) -> Result<(), Full> {
        let entry = opcode::AcceptMulti::new(types::Fd(listener.as_raw_fd()))
            .flags(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)
            .build()
            .user_data(word);
        // SAFETY: an accept without an address refers to no memory.
        unsafe { self.push(&entry) }?;
        self.openings.accepting.insert(word);
        Ok(())
    }

    /// Whether [`Ring::accepted`] has something.
    pub(crate) fn has_accepted(&self) -> bool {
        !self.openings.accepted.is_empty()
    }

    /// Takes what was reaped of accepts, the oldest first.
    pub(crate) fn accepted(&mut self) -> impl Iterator<Item = Accepted> {
        self.openings.accepted.drain(..)
    }

    /// Connects a socket, and then sends `first`, of which [`Ring::FIRST_BYTES`] count. One completion follows: with `sent` and
    /// the bytes that have left, or with `word` if there were none or no connection was made. Until then the socket must stay
    /// open. A connect that is cancelled goes on outside of the ring, and nothing is sent.
    pub(crate) fn connect(
        &mut self,
        socket: &OwnedFd,
        (endpoint, word): (SocketAddr, u64),
        (first, sent): (&[u8], u64),
    ) -> Result<Connecting, Full> {
        let first = &first[..first.len().min(Ring::FIRST_BYTES)];
        let length = u32::try_from(first.len()).map_err(|_| Full)?;
        if self.room() < 2 {
            return Err(Full);
        }
        let connecting = self.openings.free.pop().ok_or(Full)?;
        let (place, socket) = (usize::from(connecting.0), types::Fd(socket.as_raw_fd()));
        let (name, name_length) = Name::of(endpoint);
        self.openings.names[place] = name;
        let name = self.openings.names[place].0.as_ptr().cast();
        let connect = opcode::Connect::new(socket, name, name_length).build().user_data(word);
        let bytes = &mut self.openings.first[place * Ring::FIRST_BYTES..][..first.len()];
        bytes.copy_from_slice(first);
        let send = opcode::Send::new(socket, bytes.as_ptr(), length).flags(WHOLE).build();
        let entries: &[_] = match first {
            [] => &[connect],
            // What is silent about success also silences what is linked to it when it fails (io_uring_enter(2)).
            _ => &[
                connect.flags(Flags::IO_LINK | Flags::SKIP_SUCCESS),
                send.user_data(sent),
            ],
        };
        for entry in entries {
            // SAFETY: name and bytes are on the heap for as long as the ring lives, and this connect's until it is ended.
            unsafe { self.push(entry) }?;
        }
        Ok(connecting)
    }

    /// The completion of a connect is here.
    pub(crate) fn end_connect(&mut self, connecting: Connecting) {
        self.openings.free.push(connecting);
    }
}
