//! Damps the counts of proxied connections on forwarded routes, since each change is a write to the Raft log.

use std::collections::BTreeMap;

use guideway_plan::diagnosis::{Cause, Finding, Subject};

/// The samples for which a reported count stays.
const HOLD: u8 = 5;

#[derive(Default)]
pub(super) struct ProxiedCounts(BTreeMap<Subject, Count>);

#[derive(Clone, Copy, Default)]
struct Count {
    sampled: u64,
    reported: u64,
    hold: u8,
}

impl Count {
    /// A connection that ends or is handed over between two samples does not count.
    fn next(self, sampled: u64) -> Count {
        let (lasting, hold) = (sampled.min(self.sampled), self.hold.saturating_sub(1));
        let (reported, hold) = match hold == 0 && lasting != self.reported {
            true => (lasting, if lasting > 0 { HOLD } else { 0 }),
            false => (self.reported, hold),
        };
        Count {
            sampled,
            reported,
            hold,
        }
    }
}

impl ProxiedCounts {
    /// Replaces the counts among a sample's findings.
    pub(super) fn damp(&mut self, found: &mut BTreeMap<Subject, Vec<Finding>>) {
        let mut sampled = BTreeMap::from_iter(self.0.keys().map(|subject| (subject.clone(), 0)));
        for (subject, findings) in found.iter_mut() {
            let counts = findings.extract_if(.., |finding| finding.cause == Cause::ProxiedConnections);
            sampled.extend(counts.map(|finding| (subject.clone(), finding.seen)));
        }
        let before = std::mem::take(&mut self.0);
        for (subject, sampled) in sampled {
            let count = before.get(&subject).copied().unwrap_or_default().next(sampled);
            if count.reported > 0 {
                found.entry(subject.clone()).or_default().push(Finding {
                    cause: Cause::ProxiedConnections,
                    seen: count.reported,
                    of: count.reported,
                    seconds: 0,
                    endpoint: None,
                    detail: None,
                });
            }
            self.0
                .extend((count.reported > 0 || sampled > 0).then_some((subject, count)));
        }
        found.retain(|_, findings| !findings.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_skips_passing_connections_and_changes_seldom() {
        let mut count = Count::default();
        let reported = [1, 0, 3, 3, 9, 4, 4, 4, 4, 0, 0, 0, 0, 0].map(|sampled| {
            count = count.next(sampled);
            count.reported
        });
        assert_eq!(reported, [0, 0, 0, 3, 3, 3, 3, 3, 4, 4, 4, 4, 4, 0]);
    }
}
