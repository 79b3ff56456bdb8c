//! TLS shutdown: sends close_notify before the FIN.
//!
//! A peer treats a FIN without close_notify as truncation, so a finished session lingers until its socket is writable.

use crate::core::close_reason::CloseReason;
use crate::core::session::Side;
use crate::io::sockets;
use crate::tcp::record::{Ready, Record};
use crate::tcp::tls_transfer::{self, Flushed, flush};

impl Record {
    /// Flushes TLS output to a writable side. Returns the close reason if the session was only lingering for that.
    pub(super) fn flush_shutdown(&mut self, side: Side) -> Option<CloseReason> {
        let (stream, port) = self.tls_stream(side)?;
        if flush(stream, port) == Flushed::Some {
            return None;
        }
        if let Some(due) = self.fin_due(side)
            && std::mem::take(due)
            && let Some(port) = self.port(side)
        {
            sockets::shutdown_write(&port.socket);
        }
        self.linger_reason()
    }

    /// Starts a graceful shutdown; returns whether the session must linger to send close_notify.
    pub(super) fn lingers(&mut self, reason: CloseReason) -> bool {
        if self.is_spliceable() {
            return false;
        }
        let ended = Side::BOTH.map(|side| end(self, side));
        if ended == [true, true] {
            return false;
        }
        if let Some(tls) = &mut self.tls {
            tls.linger_reason = Some(reason);
        }
        true
    }
}

/// Shuts down the write direction of a side; returns `false` if that would block.
fn end(record: &mut Record, side: Side) -> bool {
    if record.terminates_tls(side) {
        let lost = record.port(side).is_none_or(|port| port.ready.any(Ready::BROKEN));
        return lost || tls_transfer::end(record, side);
    }
    if let Some(port) = record.port(side) {
        sockets::shutdown_write(&port.socket);
    }
    true
}
