//! The rate and the top source prefixes of a flood, from the program's samples. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::lifetime::SECOND;

/// Each new summary is a write to the Raft log. The first comes sooner.
const INTERVAL: i64 = 10 * SECOND;
const FIRST_INTERVAL: i64 = SECOND;

/// More than the program reports in an interval; further ones are left out.
const SAMPLES: usize = 2048;

/// Prefix lengths in IPv4 and IPv6. A shorter one is tried if no longer one has [`NOTABLE_PERCENT`] of the samples.
const LENGTHS: [(u32, u32); 3] = [(24, 48), (16, 32), (8, 16)];
const NOTABLE_PERCENT: usize = 5;
const TOP: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Samples {
    sources: Vec<IpAddr>,
    attempts: i64,
    since: Option<i64>,
    pub(crate) summary: Option<String>,
}

impl Samples {
    pub(crate) fn add(&mut self, source: IpAddr) {
        if self.sources.len() < SAMPLES {
            self.sources.push(source);
        }
    }

    /// Takes the first packets since the last call.
    pub(crate) fn observe(&mut self, now: i64, attempts: i64) {
        self.attempts += attempts;
        let elapsed = now - *self.since.get_or_insert(now);
        let interval = if self.summary.is_some() {
            INTERVAL
        } else {
            FIRST_INTERVAL
        };
        if elapsed >= interval && !self.sources.is_empty() {
            let rate = (self.attempts * 1000 / (elapsed / (SECOND / 1000))).max(1);
            *self = Samples {
                summary: Some(format!("{rate} a second, {}", top_prefixes(&self.sources))),
                since: Some(now),
                ..Samples::default()
            };
        }
    }
}

fn prefix(source: IpAddr, (v4, v6): (u32, u32)) -> (IpAddr, u32) {
    match source {
        IpAddr::V4(ip) => (Ipv4Addr::from(ip.to_bits() & (u32::MAX << (32 - v4))).into(), v4),
        IpAddr::V6(ip) => (Ipv6Addr::from(ip.to_bits() & (u128::MAX << (128 - v6))).into(), v6),
    }
}

fn top_prefixes(sources: &[IpAddr]) -> String {
    for lengths in LENGTHS {
        let mut counts: BTreeMap<(IpAddr, u32), usize> = BTreeMap::new();
        for source in sources {
            *counts.entry(prefix(*source, lengths)).or_default() += 1;
        }
        let percents = counts
            .into_iter()
            .map(|(prefix, count)| (Reverse(count * 100 / sources.len()), prefix));
        let mut notable: Vec<_> = percents.filter(|(percent, _)| percent.0 >= NOTABLE_PERCENT).collect();
        notable.sort_unstable();
        let top = notable.iter().take(TOP);
        let top: Vec<String> = top
            .map(|(percent, (network, length))| format!("{network}/{length} {}%", percent.0))
            .collect();
        if !top.is_empty() {
            return format!("top source prefixes: {}", top.join(", "));
        }
    }
    "from sources all over the address space".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(source: impl Fn(u8) -> [u8; 4]) -> Option<String> {
        let mut samples = Samples::default();
        samples.observe(0, 0);
        (0..200).for_each(|number| samples.add(source(number).into()));
        samples.observe(2 * SECOND, 5000);
        samples.summary
    }

    #[test]
    fn the_longest_notable_prefixes_are_named() {
        for (found, expected) in [
            (
                summary(|number| [192, 0, u8::from(number < 150), number]),
                "top source prefixes: 192.0.1.0/24 75%, 192.0.0.0/24 25%",
            ),
            (
                summary(|number| [10, number, 0, 1]),
                "top source prefixes: 10.0.0.0/8 100%",
            ),
            (
                summary(|number| [number, 0, 0, 1]),
                "from sources all over the address space",
            ),
        ] {
            assert_eq!(found, Some(format!("2500 a second, {expected}")));
        }
    }
}
