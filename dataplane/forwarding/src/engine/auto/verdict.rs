//! The firewall's verdict on one listener, from the results of its probes.
//!
//! ```text
//! Unknown, Inherited, Untested ── a probe arrives ──▶ Open
//! Unknown, Inherited, Untested, Open ── three are lost in a row ──▶ Closed
//! Closed ── three arrive in a row ──▶ Open
//! Unknown, Inherited ── none can be sent for two seconds ──▶ Untested
//! ```

use crate::lifetime::SECOND;

/// Results in a row that overturn a verdict. A firewall that is being reloaded may be open for a moment.
const STREAK: u8 = 3;
/// Often enough to exceed the six connections in 30 s of `ufw limit`, so that such a port stays with the proxy.
const INTERVAL: i64 = 4 * SECOND;
/// A node may hold an address before its interface has it.
const SEND_TIMEOUT: i64 = 2 * SECOND;
const RETRY: i64 = SECOND / 100;

/// From the most to the least permissive.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Open,
    /// Another node or process has served the listener, and its mode stands until this one has a result.
    Inherited,
    #[default]
    Unknown,
    /// Probes cannot be sent, for this reason.
    Untested(String),
    Closed,
}

pub(super) enum Outcome {
    Arrived,
    Lost,
    NotSent(String),
}

#[derive(Debug, Default)]
pub(super) struct Judge {
    pub(super) verdict: Verdict,
    /// When the next probe is sent.
    pub(super) due: i64,
    /// Results in a row that contradict the verdict.
    streak: u8,
    failing_since: Option<i64>,
}

impl Judge {
    pub(super) fn inherited() -> Judge {
        Judge {
            verdict: Verdict::Inherited,
            ..Judge::default()
        }
    }

    /// Returns whether the verdict has changed.
    pub(super) fn record(&mut self, outcome: Outcome, now: i64) -> bool {
        let (streak, since) = (self.streak + 1, self.failing_since.take().unwrap_or(now));
        let (verdict, streak, delay) = match (outcome, &self.verdict) {
            (Outcome::Arrived, Verdict::Closed) if streak < STREAK => (Verdict::Closed, streak, SECOND),
            (Outcome::Arrived, _) => (Verdict::Open, 0, INTERVAL),
            (Outcome::Lost, verdict) if *verdict != Verdict::Closed && streak < STREAK => (verdict.clone(), streak, 0),
            (Outcome::Lost, _) => (Verdict::Closed, 0, INTERVAL),
            (Outcome::NotSent(_), Verdict::Unknown | Verdict::Inherited) if now < since + SEND_TIMEOUT => {
                self.failing_since = Some(since);
                (self.verdict.clone(), 0, RETRY)
            }
            // A lost carrier says nothing about the firewall.
            (Outcome::NotSent(_), Verdict::Open | Verdict::Closed) => (self.verdict.clone(), 0, SECOND),
            (Outcome::NotSent(error), _) => (Verdict::Untested(error), 0, SECOND),
        };
        (self.streak, self.due) = (streak, now + delay);
        std::mem::replace(&mut self.verdict, verdict) != self.verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_follows_results() {
        let untested = Verdict::Untested("no carrier".to_owned());
        for (results, expected) in [
            ("+", Verdict::Open),
            ("--", Verdict::Unknown),
            ("---", Verdict::Closed),
            ("+--+--", Verdict::Open),
            ("+---", Verdict::Closed),
            ("---++-++", Verdict::Closed),
            ("---+++", Verdict::Open),
            ("!!", Verdict::Unknown),
            ("!!!", untested),
            ("!!!+", Verdict::Open),
            ("+!!!!", Verdict::Open),
            ("---!!!+", Verdict::Closed),
        ] {
            let mut judge = Judge::default();
            for (second, result) in (0..).zip(results.chars()) {
                let outcome = match result {
                    '+' => Outcome::Arrived,
                    '-' => Outcome::Lost,
                    _ => Outcome::NotSent("no carrier".to_owned()),
                };
                judge.record(outcome, second * SECOND);
            }
            assert_eq!(judge.verdict, expected, "{results}");
        }
    }
}
