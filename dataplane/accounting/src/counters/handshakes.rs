//! Handshakes of one listener, counted by side and outcome.

use std::cell::Cell;
use std::time::Duration;

use metrics::Label;

use crate::counters::Samples;
use crate::metrics as list;
use crate::side::Side;

const OUTCOMES: usize = Outcome::ALL.len();

/// Handshakes since the last flush, with the client and with the endpoint.
#[derive(Debug, Default)]
pub(crate) struct Handshakes([Counts; 2]);

#[derive(Debug, Default)]
struct Counts {
    outcomes: [Cell<u64>; OUTCOMES],
    durations: Samples,
}

impl Handshakes {
    /// Counts a finished handshake, and records its duration if it succeeded.
    pub(crate) fn count(&self, side: Side, outcome: Outcome, took: Duration) {
        let counts = &self.0[side.index()];
        let cell = &counts.outcomes[outcome as usize];
        cell.set(cell.get() + 1);
        if outcome == Outcome::Ok {
            counts.durations.push(took);
        }
    }

    /// Whether a sample buffer is full and needs an early flush.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.0.iter().any(|counts| counts.durations.is_full())
    }

    /// Flushes to the recorder. Handle lookups are cheap compared with handshakes.
    pub(crate) fn flush(&self, labels: impl Fn() -> Vec<Label>) {
        for (side, counts) in ["client", "endpoint"].into_iter().zip(&self.0) {
            let labels = || {
                let mut labels = labels();
                labels.push(Label::from_static_parts("side", side));
                labels
            };
            for (outcome, cell) in Outcome::ALL.into_iter().zip(&counts.outcomes) {
                let count = cell.take();
                if count != 0 {
                    let mut labels = labels();
                    labels.push(Label::from_static_parts("outcome", outcome.as_str()));
                    metrics::counter!(list::TLS_HANDSHAKES.name, labels).increment(count);
                }
            }
            if !counts.durations.is_empty() {
                let handle = metrics::histogram!(list::TLS_HANDSHAKE_DURATION.name, labels());
                counts.durations.flush(&handle);
            }
        }
    }
}

/// The result of a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The handshake succeeded.
    Ok,
    /// This node has no usable certificate.
    NoCertificate,
    /// The endpoint's certificate did not verify, or it presented none.
    Certificate,
    /// The peer sent an alert.
    Alert,
    /// The two sides have no version, cipher or group in common.
    Incompatible,
    /// The peer violated the protocol.
    Protocol,
    /// The peer ended or reset the connection.
    Closed,
    /// The handshake timed out.
    Timeout,
}

impl Outcome {
    /// All outcomes, in declaration order.
    pub(crate) const ALL: [Outcome; 8] = [
        Outcome::Ok,
        Outcome::NoCertificate,
        Outcome::Certificate,
        Outcome::Alert,
        Outcome::Incompatible,
        Outcome::Protocol,
        Outcome::Closed,
        Outcome::Timeout,
    ];

    /// The metric label value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::NoCertificate => "no_certificate",
            Outcome::Certificate => "certificate",
            Outcome::Alert => "alert",
            Outcome::Incompatible => "incompatible",
            Outcome::Protocol => "protocol",
            Outcome::Closed => "closed",
            Outcome::Timeout => "timeout",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_indexes_and_labels_are_unique() {
        let words: std::collections::BTreeSet<_> = Outcome::ALL.iter().map(|outcome| outcome.as_str()).collect();
        assert_eq!(words.len(), Outcome::ALL.len());
        for (index, outcome) in Outcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome as usize, index);
        }
    }
}
