//! Computes which of a session's timeouts has expired.
//!
//! A session has one timer, armed for its earliest possible deadline. When it fires, this module returns the expired
//! timeout or the next deadline. So the data path only updates a timestamp.

use std::time::Duration;

use crate::core::time::Micros;

/// The minimum of `TCP_KEEPIDLE` (tcp(7)). A shorter idle timeout cannot observe a probe.
const MIN_KEEPALIVE_IDLE: Duration = Duration::from_secs(1);

/// A session's timeouts, fixed when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeouts {
    /// From the accept to the ClientHello, or to the end of the handshake if TLS is terminated.
    pub handshake: Duration,
    /// For one endpoint to accept the connection.
    pub connect: Duration,
    /// For the endpoint's first byte, after the first byte was sent to it.
    pub first_byte: Option<Duration>,
    /// For a byte in either direction.
    pub idle: Duration,
    /// For a side to take any of the bytes that are queued for it; see [`stall`](crate::core::stall).
    pub write_stall: Option<Duration>,
    /// From accept to close, whatever happens in between.
    pub duration: Option<Duration>,
    /// Whether to find out if a client that moves no byte sends keepalive probes; see `Timeouts::listens_from`.
    pub hears_keepalive: bool,
}

/// A session's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moments {
    /// It was accepted.
    pub opened: Micros,
    /// The present attempt began.
    pub dialed: Micros,
    /// The first byte was sent to the endpoint, if one was.
    pub asked: Option<Micros>,
    /// Whether the endpoint has sent a byte.
    pub answered: bool,
    /// A byte moved, or the endpoint accepted.
    pub touched: Micros,
}

/// The session phase, which selects the timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Reading the PROXY header or ClientHello, or handshaking with the client.
    Greeting,
    /// An endpoint is being dialed.
    Dialing,
    /// Bytes flow.
    Relaying,
}

/// The result of a timer check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The handshake timeout has expired.
    Greeting,
    /// The connect timeout has expired.
    Connect,
    /// The first-byte timeout has expired.
    FirstByte,
    /// The idle timeout has expired.
    Idle,
    /// The maximum duration is reached.
    Duration,
    /// Nothing has expired; check again at this time.
    Later(Micros),
}

impl Timeouts {
    /// The earliest timeout whose deadline is at or before `now`, or the next deadline.
    pub fn expiry(&self, phase: Phase, moments: &Moments, now: Micros) -> Expiry {
        let duration = self.duration.map(|most| (moments.opened.after(most), Expiry::Duration));
        let (waits, answers) = match phase {
            Phase::Greeting => ((moments.opened.after(self.handshake), Expiry::Greeting), None),
            Phase::Dialing => ((moments.dialed.after(self.connect), Expiry::Connect), None),
            Phase::Relaying => (
                (moments.touched.after(self.idle), Expiry::Idle),
                self.answer_due(moments, now),
            ),
        };
        let first = [duration, answers]
            .into_iter()
            .flatten()
            .fold(waits, |first, other| if other.0 < first.0 { other } else { first });
        let (deadline, expiry) = first;
        if now >= deadline {
            return expiry;
        }
        let listens = (phase == Phase::Relaying).then(|| self.listens_from(moments)).flatten();
        Expiry::Later(match listens {
            Some(from) if now < from => deadline.min(from),
            Some(_) | None => deadline,
        })
    }

    /// When to start detecting keepalive probes; `None` if disabled. It is halfway to the idle timeout, so that any
    /// shorter probe interval is observed.
    pub(crate) fn listens_from(&self, moments: &Moments) -> Option<Micros> {
        (self.hears_keepalive && self.idle >= MIN_KEEPALIVE_IDLE).then(|| moments.touched.after(self.idle / 2))
    }

    /// The first-byte deadline, if it applies. Before the first request, this is the earliest time at which it could
    /// expire.
    fn answer_due(&self, moments: &Moments, now: Micros) -> Option<(Micros, Expiry)> {
        let timeout = self.first_byte.filter(|_| !moments.answered)?;
        let due = match moments.asked {
            Some(asked) => (asked.after(timeout), Expiry::FirstByte),
            None => {
                let next = Micros(now.0.saturating_add(1)).max(now.after(timeout));
                (next, Expiry::Later(next))
            }
        };
        Some(due)
    }
}

#[cfg(test)]
mod tests;
