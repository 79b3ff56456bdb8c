//! A session's statistics in the upgrade format.

use std::num::NonZeroU64;
use std::rc::Rc;

use guideway_accounting::ListenerCounters;

use super::{SessionStats, TcpStats};
use crate::core::failure_patterns::TrafficFlags;
use crate::core::time::Micros;
use crate::state::upgrade::format::Stats;

impl SessionStats {
    pub(in crate::tcp) fn export(&self) -> Stats {
        Stats {
            client: self.client,
            opened: self.opened.0,
            dialed: self.dialed.0,
            asked: match self.bytes {
                [_, 0] => self.asked.0,
                _ => self.touched.0.saturating_sub((!self.is_requested()).into()),
            },
            touched: self.touched.0,
            bytes: self.bytes,
            tries: self.tries,
            why: self.why,
            place: self.table_position,
            connect_errno: self.connect_errno,
            marks: self.marks.bits(),
            quiet_ds: self.quiet_ds,
            header_sent: self.header_sent().and_then(|time| NonZeroU64::new(time.0)),
        }
    }
}

impl TcpStats {
    /// Counts an inherited session as active, but not as accepted.
    pub(in crate::tcp) fn import(&mut self, listener: &Rc<ListenerCounters>, saved: &Stats) -> SessionStats {
        let mut session = self.await_listener(listener, saved.client);
        [session.opened, session.dialed] = [saved.opened, saved.dialed].map(Micros);
        [session.asked, session.touched] = [saved.asked, saved.touched].map(Micros);
        if saved.bytes[0] > 0 && saved.asked >= saved.touched {
            session.exchange.request(0, session.touched);
        }
        (session.bytes, session.tries) = (saved.bytes, saved.tries);
        (session.why, session.table_position) = (saved.why, saved.place);
        (session.connect_errno, session.quiet_ds) = (saved.connect_errno, saved.quiet_ds);
        if let Some(time) = saved.header_sent {
            session.set_header_sent(Micros(time.get()));
        }
        session.marks = TrafficFlags::from_bits(saved.marks);
        // The old process counted the failure, so this one has nothing to retract.
        session.marks.clear(TrafficFlags::COUNTED);
        if session.marks.any(TrafficFlags::CONNECTED) {
            self.counters.served(listener, 1);
        }
        session
    }
}
