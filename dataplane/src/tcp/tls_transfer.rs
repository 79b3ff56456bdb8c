//! Relays bytes where a side's TLS is terminated.
//!
//! A close_notify is relayed as a FIN, and a FIN as close_notify and FIN. A TLS peer's FIN without close_notify could
//! be a truncation attack, so it counts as a reset.

use std::io::{self, IoSlice, Write};

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags};

use crate::core::session::{Event, Side};
use crate::io::sockets;
use crate::tcp::record::{Pending, Port, Ready, Record};
use crate::tcp::stats::TcpStats;
use crate::tcp::transfer::{LOW_MEMORY_READ_BYTES, RecvResult, SCRATCH_BYTES, Transfer, recv, retry};
use crate::tls::stream::Stream;

/// Ciphertext taken from a socket at once.
const CIPHERTEXT_BYTES: usize = 64 << 10;
/// Receives without a complete record before the session yields.
const ROUNDS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flushed {
    All,
    /// The socket is full.
    Some,
    /// The connection has failed.
    Lost,
}

impl Transfer {
    /// Receives from a side and decrypts into the scratch buffer.
    pub(super) fn receive_tls(&mut self, record: &mut Record, from: Side, stats: &mut TcpStats) -> Option<Event> {
        let limit = if self.shared.are_buffers_spent(&record.stats.listener) {
            LOW_MEMORY_READ_BYTES
        } else {
            CIPHERTEXT_BYTES
        };
        // The send that follows finds the plaintext at the beginning.
        let (plaintext, ciphertext) = self.scratch.split_at_mut(SCRATCH_BYTES / 2);
        let (stream, port) = record.tls_stream(from)?;
        let mut length = stream.read(&mut plaintext[..limit]);
        for round in 0..=ROUNDS {
            if length > 0 {
                record.stats.inspect(from, &plaintext[..length]);
                stats.relayed(&mut record.stats, from, length);
                record.pending[from.index()] = Pending::Scratch(length);
                return Some(Event::Received { from, bulk: false });
            }
            if stream.has_peer_ended() {
                stats.ended(&mut record.stats, from);
                return Some(Event::Ended { side: from });
            }
            if round == ROUNDS {
                break;
            }
            match recv(port, &mut ciphertext[..limit]) {
                RecvResult::Bytes(bytes) => match stream.open(&ciphertext[..bytes], plaintext) {
                    Ok(opened) => length = opened,
                    Err(error) => {
                        let side = if from == Side::Client { "client" } else { "endpoint" };
                        tracing::debug!(%error, side, "TLS session failed");
                        flush(stream, port);
                        if let (Side::Endpoint, rustls::Error::AlertReceived(alert)) = (from, &error) {
                            record.stats.marks.note_alert(u8::from(*alert));
                        }
                        return Some(Event::Reset { side: from });
                    }
                },
                RecvResult::Nothing => return None,
                RecvResult::End | RecvResult::Lost => return Some(Event::Reset { side: from }),
            }
            // Send TLS control messages. Any remainder goes out with the next write.
            flush(stream, port);
        }
        None
    }

    /// Encrypts and sends the other side's pending bytes.
    pub(super) fn send_tls(&mut self, record: &mut Record, to: Side) -> Option<Event> {
        let half = to.other().index();
        let pending = std::mem::take(&mut record.pending[half]);
        let (stream, port) = record.tls_stream(to)?;
        let (length, waited) = match pending {
            Pending::Scratch(length) => match stream.encrypt(&self.scratch[..length]) {
                Ok(()) => (length, 0),
                Err(_) => return Some(Event::Reset { side: to }),
            },
            Pending::Encrypted(length) => (length, length),
            // Read before the endpoint was connected, such as together with a PROXY header.
            Pending::Buffered(buffered) => {
                if stream.encrypt(&buffered.bytes).is_err() {
                    self.abandon(&record.stats.listener, Pending::Buffered(buffered));
                    return Some(Event::Reset { side: to });
                }
                (buffered.bytes.len(), buffered.bytes.len())
            }
            pending @ (Pending::Empty | Pending::Piped(..)) => {
                self.abandon(&record.stats.listener, pending);
                return Some(Event::Reset { side: to });
            }
        };
        let flushed = flush(stream, port);
        if flushed == Flushed::Some {
            self.shared.take_buffer(&record.stats.listener, length - waited);
            record.pending[half] = Pending::Encrypted(length);
            return None;
        }
        self.shared.release_buffer(&record.stats.listener, waited);
        match flushed {
            Flushed::All => Some(Event::Sent { to }),
            Flushed::Some | Flushed::Lost => Some(Event::Reset { side: to }),
        }
    }
}

/// Writes pending ciphertext until the socket is full.
pub(super) fn flush(stream: &mut Stream, port: &mut Port) -> Flushed {
    if !stream.has_ciphertext() {
        return Flushed::All;
    }
    if !port.ready.any(Ready::WRITABLE) {
        return Flushed::Some;
    }
    // Sets TCP_NODELAY toward an endpoint, once. Otherwise the first record would wait for the delayed ACK of Finished.
    port.before_send(0, false);
    match stream.flush(&mut SocketWriter(port)) {
        Ok(()) => Flushed::All,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Flushed::Some,
        Err(_) => Flushed::Lost,
    }
}

/// Shuts down the write direction of a side; returns `false` if that would block.
pub(super) fn end(record: &mut Record, to: Side) -> bool {
    let Some((stream, port)) = record.tls_stream(to) else {
        return true;
    };
    stream.end();
    let is_waiting = flush(stream, port) == Flushed::Some;
    if !is_waiting {
        sockets::shutdown_write(&port.socket);
    }
    if let Some(due) = record.fin_due(to) {
        *due = is_waiting;
    }
    !is_waiting
}

/// Adapts a socket to `Write`.
struct SocketWriter<'a>(&'a mut Port);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let sent = retry(|| {
            let mut nothing = SendAncillaryBuffer::default();
            rustix::net::sendmsg(&self.0.socket, pieces, &mut nothing, SendFlags::NOSIGNAL)
        });
        if sent == Err(Errno::AGAIN) {
            self.0.ready.clear(Ready::WRITABLE);
        }
        Ok(sent?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
