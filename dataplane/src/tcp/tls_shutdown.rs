//! TLS shutdown: sends close_notify before the FIN.
//!
//! The last words of a session whose TLS ends here: a side that finds no close_notify before the FIN must take the stream
//! for cut off, so a full socket is waited for even when the session is otherwise over.

use crate::core::close_reason::CloseReason;
use crate::core::session::Side;
use crate::io::sockets;
use crate::tcp::record::{Ready, Record};
use crate::tcp::tls_transfer::{self, Flushed, flush};

impl Record {
    /// A side has room again for what TLS has to say to it; returns why the session ends if that was its close_notify.
    pub(super) fn send_last_words(&mut self, side: Side) -> Option<CloseReason> {
        let (stream, port) = self.sealed(side)?;
        if flush(stream, port) == Flushed::Some {
            return None;
        }
        if let Some(due) = self.fin_due(side)
            && std::mem::take(due)
            && let Some(port) = self.port(side)
        {
            sockets::end_stream(&port.socket);
        }
        self.leaving()
    }

    /// Whether a session that ends in order still has to say so to a side.
    pub(super) fn lingers(&mut self, reason: CloseReason) -> bool {
        if self.is_spliceable() {
            return false;
        }
        let ended = Side::BOTH.map(|side| end(self, side));
        if ended == [true, true] {
            return false;
        }
        if let Some(tls) = &mut self.tls {
            tls.leaving = Some(reason);
        }
        true
    }
}

/// Says to a side that nothing follows; `false` if that has to wait.
fn end(record: &mut Record, side: Side) -> bool {
    if record.is_sealed(side) {
        let lost = record.port(side).is_none_or(|port| port.ready.any(Ready::BROKEN));
        return lost || tls_transfer::end(record, side);
    }
    if let Some(port) = record.port(side) {
        sockets::end_stream(&port.socket);
    }
    true
}
