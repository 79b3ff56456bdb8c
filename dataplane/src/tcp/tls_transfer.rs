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
use crate::tcp::transfer::{Pulled, SCARCE_BYTES, SCRATCH_BYTES, Transfer, pull, retry};
use crate::tls::stream::Stream;

/// Ciphertext taken from a socket at once.
const SEALED_BYTES: usize = 64 << 10;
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
    pub(super) fn receive_sealed(&mut self, record: &mut Record, from: Side, ledger: &mut TcpStats) -> Option<Event> {
        let limit = if self.shared.buffers.is_spent() {
            SCARCE_BYTES
        } else {
            SEALED_BYTES
        };
        // The send that follows finds the plaintext at the beginning.
        let (plaintext, ciphertext) = self.scratch.split_at_mut(SCRATCH_BYTES / 2);
        let (stream, port) = record.sealed(from)?;
        let mut length = stream.read(&mut plaintext[..limit]);
        for round in 0..=ROUNDS {
            if length > 0 {
                record.account.look(from, &plaintext[..length]);
                ledger.relayed(&mut record.account, from, length);
                record.flights[from.index()] = Pending::Scratch(length);
                return Some(Event::Received { from, bulk: false });
            }
            if stream.has_peer_ended() {
                ledger.ended(&mut record.account, from);
                return Some(Event::Ended { side: from });
            }
            if round == ROUNDS {
                break;
            }
            match pull(port, &mut ciphertext[..limit]) {
                Pulled::Bytes(bytes) => match stream.open(&ciphertext[..bytes], plaintext) {
                    Ok(opened) => length = opened,
                    Err(error) => {
                        let side = if from == Side::Client { "client" } else { "endpoint" };
                        tracing::debug!(%error, side, "TLS session failed");
                        flush(stream, port);
                        if let (Side::Endpoint, rustls::Error::AlertReceived(alert)) = (from, &error) {
                            record.account.marks.note_alert(u8::from(*alert));
                        }
                        return Some(Event::Reset { side: from });
                    }
                },
                Pulled::Nothing => return None,
                Pulled::End | Pulled::Lost => return Some(Event::Reset { side: from }),
            }
            // Send TLS control messages. Any remainder goes out with the next write.
            flush(stream, port);
        }
        None
    }

    /// Encrypts and sends the other side's pending bytes.
    pub(super) fn send_sealed(&mut self, record: &mut Record, to: Side) -> Option<Event> {
        let half = to.other().index();
        let flight = std::mem::take(&mut record.flights[half]);
        let (stream, port) = record.sealed(to)?;
        let (length, waited) = match flight {
            Pending::Scratch(length) => match stream.seal(&self.scratch[..length]) {
                Ok(()) => (length, 0),
                Err(_) => return Some(Event::Reset { side: to }),
            },
            Pending::Sealed(length) => (length, length),
            // Read before the endpoint was connected, such as together with a PROXY header.
            Pending::Kept(kept) => {
                if stream.seal(&kept.bytes).is_err() {
                    self.abandon(Pending::Kept(kept));
                    return Some(Event::Reset { side: to });
                }
                (kept.bytes.len(), kept.bytes.len())
            }
            flight @ (Pending::Empty | Pending::Piped(..)) => {
                self.abandon(flight);
                return Some(Event::Reset { side: to });
            }
        };
        let flushed = flush(stream, port);
        if flushed == Flushed::Some {
            self.shared.buffers.take(length - waited);
            record.flights[half] = Pending::Sealed(length);
            return None;
        }
        self.shared.buffers.give(waited);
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
    match stream.flush(&mut Outlet(port)) {
        Ok(()) => Flushed::All,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Flushed::Some,
        Err(_) => Flushed::Lost,
    }
}

/// Shuts down the write direction of a side; returns `false` if that would block.
pub(super) fn end(record: &mut Record, to: Side) -> bool {
    let Some((stream, port)) = record.sealed(to) else {
        return true;
    };
    stream.end();
    let waits = flush(stream, port) == Flushed::Some;
    if !waits {
        sockets::end_stream(&port.socket);
    }
    if let Some(due) = record.fin_due(to) {
        *due = waits;
    }
    !waits
}

/// Adapts a socket to `Write`.
struct Outlet<'a>(&'a mut Port);

impl Write for Outlet<'_> {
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
