//! Per-client usage of one limit on this node.
//!
//! A token bucket is counted like connections: a session adds one, and the count leaks. Each node leaks at the part of
//! the rate that its claim is of the burst, so dividing the burst also divides the rate.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;

use super::{ALL_CLIENTS, Definition};
use crate::core::time::Micros;

/// One connection or token, in fixed point.
const ONE: u64 = 1 << 32;
/// The clients of one rate limit. At this size a new one evicts the one of [`SAMPLE`] that has used the least.
const MAX_CLIENTS: usize = 32_768;
const SAMPLE: usize = 4;

/// Open connections bound the entries of a connection limit.
#[derive(Debug)]
pub(super) struct Counts {
    clients: BTreeMap<IpAddr, Count>,
    /// The client that was last examined for expiry.
    cursor: IpAddr,
}

#[derive(Debug)]
struct Count {
    level: u64,
    updated: Micros,
    /// The share under which it has leaked since then.
    share: u32,
}

impl Count {
    fn used(&self) -> u32 {
        u32::try_from(self.level.div_ceil(ONE)).unwrap_or(u32::MAX)
    }

    fn leak(&mut self, definition: &Definition, now: Micros) {
        let Some(rate) = definition.rate.filter(|_| now > self.updated) else {
            return;
        };
        let claim = self.share.max(self.used()).min(definition.limit);
        let tokens = now.since(self.updated).as_micros() * u128::from(rate.amount) * u128::from(claim);
        let leaked =
            tokens.saturating_mul(ONE.into()) / (rate.period.as_micros() * u128::from(definition.limit)).max(1);
        self.level = self.level.saturating_sub(u64::try_from(leaked).unwrap_or(u64::MAX));
        self.updated = now;
    }
}

impl Counts {
    pub(super) fn new() -> Counts {
        Counts {
            clients: BTreeMap::new(),
            cursor: ALL_CLIENTS,
        }
    }

    /// A client's connections or missing tokens. From now on it leaks under `share`.
    pub(super) fn used(&mut self, client: IpAddr, definition: &Definition, share: u32, now: Micros) -> u32 {
        self.clients.get_mut(&client).map_or(0, |count| {
            count.leak(definition, now);
            count.share = share;
            count.used()
        })
    }

    /// Counts a session. [`Counts::used`] must have been called at the same time.
    pub(super) fn add(&mut self, client: IpAddr, definition: &Definition, share: u32, now: Micros) {
        if let Some(count) = self.clients.get_mut(&client) {
            count.level = count.level.saturating_add(ONE);
            return;
        }
        if let Some(least) = self.expire(SAMPLE, definition, now)
            && self.clients.len() >= MAX_CLIENTS
        {
            self.clients.remove(&least);
        }
        let count = Count {
            level: ONE,
            updated: now,
            share,
        };
        self.clients.insert(client, count);
    }

    /// Counts a closed connection.
    pub(super) fn remove(&mut self, client: IpAddr) {
        if let Some(count) = self.clients.get_mut(&client) {
            count.level = count.level.saturating_sub(ONE);
            if count.level == 0 {
                self.clients.remove(&client);
            }
        }
    }

    /// Forgets those of the next `most` clients whose buckets are full, and returns the one of the others that has used
    /// the least.
    pub(super) fn expire(&mut self, most: usize, definition: &Definition, now: Micros) -> Option<IpAddr> {
        definition.rate?;
        let mut least: Option<(u64, IpAddr)> = None;
        for _ in 0..most.min(self.clients.len()) {
            let mut after = self.clients.range((Bound::Excluded(self.cursor), Bound::Unbounded));
            self.cursor = *after.next().or(self.clients.first_key_value())?.0;
            let count = self.clients.get_mut(&self.cursor)?;
            count.leak(definition, now);
            if count.level == 0 {
                self.clients.remove(&self.cursor);
            } else if least.is_none_or(|(level, _)| count.level < level) {
                least = Some((count.level, self.cursor));
            }
        }
        least.map(|(_, client)| client)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use guideway_plan::plan::Rate;

    use super::*;

    #[test]
    fn flood_of_sources_keeps_the_heavy_client() {
        let definition = Definition::rate(Rate {
            amount: 10,
            period: Duration::from_secs(1),
            burst: 10,
        });
        let (mut counts, heavy) = (Counts::new(), IpAddr::from(Ipv4Addr::from_bits(20_000)));
        (0..5).for_each(|_| counts.add(heavy, &definition, 5, Micros(0)));
        for source in (1..70_000).filter(|source| *source != 20_000) {
            counts.add(Ipv4Addr::from_bits(source).into(), &definition, 5, Micros(0));
        }
        assert_eq!(counts.clients.len(), MAX_CLIENTS);
        assert_eq!(counts.used(heavy, &definition, 5, Micros(0)), 5);
        assert_eq!(
            counts.used(heavy, &definition, 5, Micros(400_000)),
            3,
            "half of the burst refills at half of the rate"
        );
        counts.expire(MAX_CLIENTS, &definition, Micros(1_000_000));
        assert!(counts.clients.is_empty());
    }
}
