//! Moving bytes: receive, send, and the two halves of a splice, each tried at once.
//!
//! `None` means that the operation would block and stays outstanding until the socket is ready again.

use std::num::NonZeroU32;
use std::sync::Arc;

use guideway_accounting::ListenerCounters;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use rustix::pipe::SpliceFlags;

use crate::core::session::{Event, Side};
use crate::core::splicing;
use crate::core::time::Micros;
use crate::io::{memory, sockets};
use crate::state::Shared;
use crate::tcp::pipe::{PIPE_BYTES, Pipes};
use crate::tcp::record::{Pending, Port, Ready, Record};
use crate::tcp::stats::TcpStats;

/// The scratch buffer of a thread, and so the most that one receive takes.
pub(super) const SCRATCH_BYTES: usize = 256 << 10;
/// The receive size for data that is then encrypted. A larger one is unfair to sessions whose socket receive buffer is still small.
pub(super) const TLS_READ_BYTES: usize = 64 << 10;
/// The receive size once the buffer budget is exhausted.
pub(super) const LOW_MEMORY_READ_BYTES: usize = 4 << 10;

const SPLICE: SpliceFlags = SpliceFlags::MOVE.union(SpliceFlags::NONBLOCK);

/// One worker's scratch buffer and splice pipes.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) shared: Arc<Shared>,
    pub(super) scratch: Box<[u8]>,
    pipes: Pipes,
}

impl Transfer {
    pub(super) fn new(shared: &Arc<Shared>) -> Transfer {
        Transfer {
            shared: Arc::clone(shared),
            scratch: vec![0; SCRATCH_BYTES].into_boxed_slice(),
            pipes: Pipes::new(Arc::clone(shared)),
        }
    }

    /// Receives from a side into the scratch buffer. The send that follows must be the next operation.
    pub(super) fn receive(&mut self, record: &mut Record, from: Side, stats: &mut TcpStats) -> Option<Event> {
        if record.terminates_tls(from) {
            return self.receive_tls(record, from, stats);
        }
        let limit = if self.shared.are_buffers_spent(&record.stats.listener) {
            LOW_MEMORY_READ_BYTES
        } else if record.terminates_tls(from.other()) {
            TLS_READ_BYTES
        } else {
            SCRATCH_BYTES
        };
        match recv(record.port(from)?, &mut self.scratch[..limit]) {
            RecvResult::Bytes(bytes) => {
                record.stats.inspect(from, &self.scratch[..bytes]);
                stats.relayed(&mut record.stats, from, bytes);
                record.pending[from.index()] = Pending::Scratch(bytes);
                Some(Event::Received {
                    from,
                    bulk: splicing::begins(bytes) && record.is_spliceable(),
                })
            }
            RecvResult::Nothing => None,
            RecvResult::End => {
                stats.ended(&mut record.stats, from);
                Some(Event::Ended { side: from })
            }
            RecvResult::Lost => Some(Event::Reset { side: from }),
        }
    }

    /// Sends the other side's pending bytes, and buffers what the socket does not accept.
    pub(super) fn send(&mut self, record: &mut Record, to: Side) -> Option<Event> {
        if record.terminates_tls(to) {
            return self.send_tls(record, to);
        }
        let half = to.other().index();
        let pending = std::mem::take(&mut record.pending[half]);
        let received = record.stats.bytes[half];
        let is_last = record.is_spliceable()
            && record
                .port(to.other())
                .is_some_and(|from| from.ready.any(Ready::AT_END));
        let port = record.port(to)?;
        let (buffered, outcome) = match pending {
            Pending::Scratch(length) => {
                port.before_send(length, received == length as u64);
                // The FIN follows at once, and goes out in the last segment. That saves a packet and a wake-up at the peer.
                let flags = if is_last { SendFlags::MORE } else { SendFlags::empty() };
                let outcome = push_with(port, &self.scratch[..length], flags);
                let left = outcome.map_or(0, |sent| length - sent);
                let buffered = (left > 0).then(|| self.keep(&record.stats.listener, length - left, length));
                (buffered, outcome.map(|_| left))
            }
            // These bytes were already sent with the connect.
            Pending::Buffered(buffered) if buffered.sent == buffered.bytes.len() => {
                self.shared.release_buffer(&record.stats.listener, buffered.sent);
                (None, Ok(0))
            }
            Pending::Buffered(mut buffered) => {
                // The buffer may be the connection's first data, including a PROXY header.
                let first = buffered.sent == 0 && received > 0 && received <= buffered.bytes.len() as u64;
                port.before_send(buffered.bytes.len(), first);
                let outcome = push(port, &buffered.bytes[buffered.sent..]);
                buffered.sent += outcome.unwrap_or(0);
                let left = buffered.bytes.len() - buffered.sent;
                if outcome.is_err() || left == 0 {
                    self.shared.release_buffer(&record.stats.listener, buffered.bytes.len());
                    (None, outcome.map(|_| 0))
                } else {
                    (Some(Pending::Buffered(buffered)), outcome.map(|_| left))
                }
            }
            // Nothing is in flight only when an earlier send failed, and then the socket is marked as broken.
            Pending::Empty | Pending::Piped(..) | Pending::Encrypted(_) => return Some(Event::Reset { side: to }),
        };
        if let Some(buffered) = buffered {
            record.pending[half] = buffered;
        }
        match outcome {
            Ok(0) => Some(Event::Sent { to }),
            Ok(_) => None,
            Err(_) => Some(Event::Reset { side: to }),
        }
    }

    /// Splices from a side into a pipe.
    pub(super) fn fill(&mut self, record: &mut Record, from: Side, stats: &mut TcpStats, now: Micros) -> Option<Event> {
        let port = record.port(from)?;
        if port.ready.any(Ready::AT_END) {
            return Some(Event::Unspliced { from });
        }
        if !port.ready.any(Ready::READABLE) {
            return None;
        }
        let Some(pipe) = self.pipes.lease(&record.stats.listener, now) else {
            return Some(Event::Unspliced { from });
        };
        let Some(port) = record.port(from) else {
            self.pipes.give_back(&record.stats.listener, pipe);
            return None;
        };
        let filled = retry(|| rustix::pipe::splice(&port.socket, None, &pipe.write, None, PIPE_BYTES, SPLICE));
        match filled.map(|bytes| NonZeroU32::new(u32::try_from(bytes).unwrap_or(0))) {
            Ok(Some(bytes)) => {
                let length = bytes.get() as usize;
                let bulk = port.short_splices.goes_on_after(length);
                stats.relayed(&mut record.stats, from, length);
                record.pending[from.index()] = Pending::Piped(pipe, bytes);
                Some(Event::Filled { from, bulk })
            }
            // EOF, a reset or urgent data.
            Ok(None) => {
                self.pipes.give_back(&record.stats.listener, pipe);
                Some(Event::Unspliced { from })
            }
            Err(Errno::AGAIN) => {
                port.ready.clear(Ready::READABLE);
                self.pipes.give_back(&record.stats.listener, pipe);
                None
            }
            Err(Errno::INVAL) => {
                self.pipes.give_back(&record.stats.listener, pipe);
                Some(Event::Unspliced { from })
            }
            Err(_) => {
                self.pipes.give_back(&record.stats.listener, pipe);
                Some(Event::Reset { side: from })
            }
        }
    }

    /// Splices from the pipe to a side.
    pub(super) fn drain(&mut self, record: &mut Record, to: Side) -> Option<Event> {
        let half = to.other().index();
        let pending = std::mem::take(&mut record.pending[half]);
        let port = record.port(to)?;
        let Pending::Piped(pipe, mut left) = pending else {
            // Its pipe was discarded when a splice into the socket failed.
            return Some(Event::Reset { side: to });
        };
        port.before_send(left.get() as usize, false);
        loop {
            if !port.ready.any(Ready::WRITABLE) {
                record.pending[half] = Pending::Piped(pipe, left);
                return None;
            }
            let wanted = left.get() as usize;
            match retry(|| rustix::pipe::splice(&pipe.read, None, &port.socket, None, wanted, SPLICE)) {
                Ok(bytes) => match NonZeroU32::new(left.get().saturating_sub(u32::try_from(bytes).unwrap_or(0))) {
                    Some(rest) => left = rest,
                    None => {
                        self.pipes.give_back(&record.stats.listener, pipe);
                        return Some(Event::Drained { to });
                    }
                },
                Err(Errno::AGAIN) => port.ready.clear(Ready::WRITABLE),
                Err(_) => {
                    self.pipes.discard(&record.stats.listener, pipe);
                    return Some(Event::Reset { side: to });
                }
            }
        }
    }

    /// Frees what a session that is being closed still had in flight.
    pub(super) fn abandon(&mut self, listener: &ListenerCounters, pending: Pending) {
        match pending {
            Pending::Empty | Pending::Scratch(_) => {}
            Pending::Buffered(buffered) => self.shared.release_buffer(listener, buffered.bytes.len()),
            Pending::Encrypted(length) => self.shared.release_buffer(listener, length),
            Pending::Piped(pipe, _) => self.pipes.discard(listener, pipe),
        }
    }

    /// Releases the scratch buffer's memory and the pooled pipes.
    pub(crate) fn release(&mut self) {
        memory::release(&mut self.scratch);
        self.pipes.release();
    }

    fn keep(&self, listener: &ListenerCounters, sent: usize, length: usize) -> Pending {
        self.shared.take_buffer(listener, length - sent);
        Pending::keep(Box::from(&self.scratch[sent..length]))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecvResult {
    Bytes(usize),
    /// The receive would block.
    Nothing,
    /// EOF.
    End,
    /// A reset, or a connection that is lost.
    Lost,
}

/// Receives into `buffer` and updates the cached readiness.
pub(super) fn recv(port: &mut Port, buffer: &mut [u8]) -> RecvResult {
    if port.ready.any(Ready::AT_END) {
        return end(port);
    }
    if !port.ready.any(Ready::READABLE) {
        return RecvResult::Nothing;
    }
    match retry(|| rustix::net::recv(&port.socket, &mut *buffer, RecvFlags::empty())) {
        Ok((_, 0)) => end(port),
        Ok((_, bytes)) => {
            if bytes < buffer.len() && !port.ready.any(Ready::MAY_READ_SHORT) {
                // A short read has drained the socket. If a FIN was seen, EOF is next.
                port.ready.clear(Ready::READABLE);
                if port.ready.any(Ready::HUNG_UP) {
                    port.ready.set(Ready::AT_END);
                }
            }
            RecvResult::Bytes(bytes)
        }
        Err(Errno::AGAIN) if !port.ready.any(Ready::BROKEN) => {
            port.ready.clear(Ready::READABLE);
            RecvResult::Nothing
        }
        Err(_) => RecvResult::Lost,
    }
}

/// Sends as much as possible; returns 0 if the socket is full.
pub(super) fn push(port: &mut Port, bytes: &[u8]) -> Result<usize, Errno> {
    push_with(port, bytes, SendFlags::empty())
}

fn push_with(port: &mut Port, bytes: &[u8], flags: SendFlags) -> Result<usize, Errno> {
    if !port.ready.any(Ready::WRITABLE) {
        return Ok(0);
    }
    match retry(|| rustix::net::send(&port.socket, bytes, flags | SendFlags::NOSIGNAL)) {
        Ok(sent) => {
            if sent < bytes.len() {
                port.ready.clear(Ready::WRITABLE);
            }
            Ok(sent)
        }
        Err(Errno::AGAIN) => {
            port.ready.clear(Ready::WRITABLE);
            Ok(0)
        }
        Err(errno) => Err(errno),
    }
}

/// Classifies a zero-length read: EOF, unless an error is pending or a send has failed.
fn end(port: &Port) -> RecvResult {
    let lost =
        port.ready.any(Ready::BROKEN) || (port.ready.any(Ready::ERROR) && sockets::take_error(&port.socket).is_some());
    if lost { RecvResult::Lost } else { RecvResult::End }
}

/// Repeats a call that a signal interrupted.
pub(super) fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    loop {
        match call() {
            Err(Errno::INTR) => {}
            outcome => return outcome,
        }
    }
}
