//! Endpoint selection and redispatch.

use std::net::{IpAddr, SocketAddr};

use guideway_plan::plan::{Choice, Entry, KeyKind, NoChoice, Pool, Why};

use crate::core::close_reason::CloseReason;

pub use guideway_accounting::ConnectFailure;

mod standby;

/// One attempt to reach an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Which endpoint: an index into the pool's entries.
    pub entry: u16,
    /// The entry of the first attempt.
    pub first: u16,
    /// Which try, counted by endpoint: 1 is the first.
    pub number: u8,
    /// The number of earlier slow failures.
    pub slow: u8,
    /// Source addresses given up for this endpoint.
    pub sources_tried: u8,
    /// The reason for the selection.
    pub why: Why,
}

impl Attempt {
    /// The first attempt for a selected endpoint.
    pub fn first(choice: Choice) -> Attempt {
        Attempt {
            entry: choice.entry,
            first: choice.entry,
            number: 1,
            slow: 0,
            sources_tried: 0,
            why: choice.why,
        }
    }
}

/// How many endpoints are tried for one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TryLimits {
    /// Maximum endpoints, including the first.
    pub tries: u8,
    /// Maximum slow failures. A refusal takes one round trip, while other failures may take the whole connect timeout.
    pub slow_tries: u8,
}

impl TryLimits {
    /// No limit beyond the counters' range.
    pub const NONE: TryLimits = TryLimits {
        tries: u8::MAX,
        slow_tries: u8::MAX,
    };

    /// Extends the limits by the tries made before `first`.
    pub fn from(self, first: Attempt) -> TryLimits {
        TryLimits {
            tries: (first.number - 1).saturating_add(self.tries),
            slow_tries: first.slow.saturating_add(self.slow_tries),
        }
    }
}

/// Local addresses toward endpoints, by family.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    v4: Vec<IpAddr>,
    v6: Vec<IpAddr>,
}

impl Sources {
    /// Sorts `addresses` by family.
    pub fn new(addresses: &[IpAddr]) -> Sources {
        let (v4, v6) = addresses.iter().copied().partition(IpAddr::is_ipv4);
        Sources { v4, v6 }
    }

    /// The source of an attempt: flows start at different ones, so that each adds its ports. `None` leaves the choice
    /// to the kernel.
    pub fn choose(&self, endpoint: SocketAddr, hash: u64, tried: u8) -> Option<IpAddr> {
        let addresses = self.toward(endpoint);
        let count = u64::try_from(addresses.len()).ok()?;
        // The table's row comes from the whole hash; the upper half spreads the flows of one row over the sources.
        let index = (hash >> 32).wrapping_add(u64::from(tried)).checked_rem(count)?;
        addresses.get(usize::try_from(index).ok()?).copied()
    }

    fn toward(&self, endpoint: SocketAddr) -> &[IpAddr] {
        if endpoint.is_ipv4() { &self.v4 } else { &self.v6 }
    }
}

/// The first attempt for a key with this hash, and this pin, or why there is none.
pub fn first(pool: &Pool, kind: KeyKind, hash: u64, pinned: Option<SocketAddr>) -> Result<Attempt, CloseReason> {
    let choice = pool.choose(kind, hash, pinned);
    choice.map(Attempt::first).map_err(refusal)
}

/// The close reason for a failed selection.
pub fn refusal(none: NoChoice) -> CloseReason {
    match none {
        NoChoice::NoEndpoint => CloseReason::NoEndpoint,
        NoChoice::Rejected => CloseReason::RejectedShare,
    }
}

/// The attempt after `failed`: the next source address if ports ran out, otherwise the next distinct ready endpoint in
/// the table. `None` beyond the limits, or if this process is out of resources.
pub fn next(
    pool: &Pool,
    hash: u64,
    failed: Attempt,
    (failure, is_slow): (ConnectFailure, bool),
    sources: &Sources,
    limits: TryLimits,
) -> Option<Attempt> {
    if failure == ConnectFailure::NoResource {
        return None;
    }
    if failure == ConnectFailure::NoLocalPort {
        let available = address(pool, failed.entry).map_or(0, |endpoint| sources.toward(endpoint).len());
        if usize::from(failed.sources_tried) + 1 < available {
            return Some(Attempt {
                sources_tried: failed.sources_tried + 1,
                ..failed
            });
        }
    }
    let slow = failed.slow + u8::from(is_slow);
    if pool.standby.is_some() {
        return standby::next(pool, hash, Attempt { slow, ..failed }, failure, limits);
    }
    if failed.number >= limits.tries || slow >= limits.slow_tries {
        return None;
    }
    Some(Attempt {
        entry: along(pool, hash, failed)?,
        first: failed.first,
        number: failed.number + 1,
        slow,
        sources_tried: 0,
        why: Why::Redispatch,
    })
}

/// The endpoint after the failed one. The first try may have been anywhere (a pin, an affinity entry, the prepared
/// table); those after it go along the active table, then along the prepared one as far as that names others.
fn along(pool: &Pool, hash: u64, failed: Attempt) -> Option<u16> {
    along_to(pool, hash, failed, |_| true)
}

/// Replaces an avoided endpoint with the next acceptable one in the tables or on standby. If there is none, keeps the
/// attempt, since an unhealthy endpoint is better than none.
pub fn avoiding(pool: &Pool, hash: u64, attempt: Attempt, avoid: impl Fn(u16) -> bool) -> Attempt {
    if !avoid(attempt.entry) {
        return attempt;
    }
    match standby::along(pool, hash, attempt, |entry| !avoid(entry)) {
        Some(entry) => Attempt {
            entry,
            sources_tried: 0,
            why: standby::why(pool, entry),
            ..attempt
        },
        None => attempt,
    }
}

/// The first endpoint after the failed one for which `suits` holds.
fn along_to(pool: &Pool, hash: u64, failed: Attempt, suits: impl Fn(u16) -> bool) -> Option<u16> {
    let known = pool.table.targets().len();
    let prepared = pool.prepared.iter().flat_map(|phase| {
        let targets = phase.table.candidates(hash);
        targets.filter_map(|target| phase.entries.get(usize::from(target)).copied())
    });
    let others = prepared.filter(|entry| usize::from(*entry) >= known);
    let takes = |entry: &u16| *entry != failed.first && pool.is_ready(*entry);
    let mut entries = pool.table.candidates(hash).chain(others).filter(takes).peekable();
    if entries.peek().is_none() {
        // No table has a ready endpoint, so try the ready ones in address order, starting from the first choice.
        let mut ready = pool
            .ready()
            .chain(pool.ready())
            .skip_while(|entry| *entry != failed.entry)
            .skip(1);
        return ready
            .find(|entry| *entry == failed.first || suits(*entry))
            .filter(|entry| *entry != failed.first);
    }
    let begun = failed.entry != failed.first;
    if begun && !entries.any(|entry| entry == failed.entry) {
        // The failed endpoint is no longer ready, so its position is unknown. Restart from the top.
        let mut anew = pool.table.candidates(hash).filter(takes);
        return anew.find(|entry| suits(*entry));
    }
    entries.find(|entry| suits(*entry))
}

/// Maps an attempt to a newer pool. A removed endpoint gets the index [`GONE`].
pub(crate) fn remap_attempt(attempt: Attempt, from: &Pool, to: &Pool) -> Attempt {
    let position = |entry| {
        address(from, entry)
            .and_then(|endpoint| to.entry(endpoint))
            .unwrap_or(GONE)
    };
    Attempt {
        entry: position(attempt.entry),
        first: position(attempt.first),
        ..attempt
    }
}

/// The index of a removed endpoint. No pool has this many entries.
pub const GONE: u16 = u16::MAX;

/// The address of an entry; `None` for an invalid backendRef.
pub fn address(pool: &Pool, entry: u16) -> Option<SocketAddr> {
    match pool.entries.get(usize::from(entry))? {
        Entry::Endpoint { address, .. } => Some(*address),
        Entry::Reject { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
    use guideway_plan::plan::{EndpointPhase, Phase, PoolId};
    use guideway_plan::values::Uid;

    use super::*;

    fn pool(targets: &[(Target, u64)]) -> Pool {
        let weighted: Vec<Weighted> = targets
            .iter()
            .map(|(target, weight)| Weighted {
                target: *target,
                weight: *weight,
            })
            .collect();
        let table = Table::build(TableSize::DEFAULT, Seed([3; 16]), &weighted).expect("table");
        let entries = table
            .targets()
            .iter()
            .map(|target| match target {
                Target::Endpoint(address) => Entry::Endpoint {
                    address: *address,
                    origin: String::new(),
                    upstream: Arc::default(),
                    standing: EndpointPhase::Ready,
                },
                Target::Reject(_) => Entry::Reject { origin: String::new() },
            })
            .collect();
        let id = PoolId {
            route: Uid::default(),
            rule: 0,
        };
        Pool::new(id, Arc::new(table), entries)
    }

    fn by_table(pool: &Pool, hash: u64) -> Result<Attempt, CloseReason> {
        first(pool, KeyKind::Relayed, hash, None)
    }

    /// The next attempt after a refusal, without limits.
    fn refused(pool: &Pool, hash: u64, failed: Attempt) -> Option<Attempt> {
        let sources = Sources::default();
        next(
            pool,
            hash,
            failed,
            (ConnectFailure::Refused, false),
            &sources,
            TryLimits::NONE,
        )
    }

    fn endpoint(last: u8) -> Target {
        Target::Endpoint(SocketAddr::from(([10, 0, 0, last], 80)))
    }

    #[test]
    fn first_selection_returns_attempt_or_reason() {
        let first = |pool: &Pool| by_table(pool, 1);
        assert_eq!(first(&pool(&[])), Err(CloseReason::NoEndpoint));
        assert_eq!(first(&pool(&[(endpoint(1), 0)])), Err(CloseReason::NoEndpoint));
        assert_eq!(first(&pool(&[(Target::Reject(0), 1)])), Err(CloseReason::RejectedShare));
        let attempt = first(&pool(&[(endpoint(1), 1)])).expect("attempt");
        assert_eq!((attempt.entry, attempt.number, attempt.sources_tried), (0, 1, 0));
    }

    #[test]
    fn redispatch_visits_distinct_endpoints_and_never_a_reject() {
        let pool = pool(&[
            (endpoint(1), 1),
            (endpoint(2), 1),
            (endpoint(3), 1),
            (Target::Reject(0), 5),
        ]);
        for hash in (0..2000u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let Ok(mut attempt) = by_table(&pool, hash) else {
                continue;
            };
            let mut visited = BTreeSet::from([attempt.entry]);
            while let Some(again) = refused(&pool, hash, attempt) {
                assert_eq!(again.number, attempt.number + 1);
                assert!(address(&pool, again.entry).is_some());
                assert!(visited.insert(again.entry));
                attempt = again;
            }
            assert_eq!(visited.len(), 3);
        }
    }

    #[test]
    fn limits_and_shortage_stop_redispatch() {
        let pool = pool(&[(endpoint(1), 1), (endpoint(2), 1), (endpoint(3), 1)]);
        let sources = Sources::default();
        let one = by_table(&pool, 77).expect("attempt");
        let limits = |tries, slow_tries| TryLimits { tries, slow_tries };
        let after = |failed, failure, limits| next(&pool, 77, failed, (failure, false), &sources, limits);
        let two = after(one, ConnectFailure::Refused, limits(2, 2)).expect("second");
        assert_eq!(after(two, ConnectFailure::Refused, limits(2, 2)), None);
        assert_eq!(after(one, ConnectFailure::Refused, limits(0, 0)), None);
        assert_eq!(after(one, ConnectFailure::NoResource, TryLimits::NONE), None);
    }

    #[test]
    fn refusal_costs_no_slow_try() {
        use ConnectFailure::{HandshakeFailed, Refused, TimedOut, Unreachable};
        let shares: Vec<(Target, u64)> = (1..=20).map(|last| (endpoint(last), 1)).collect();
        let pool = pool(&shares);
        let limits = TryLimits {
            tries: 12,
            slow_tries: 3,
        };
        let tried = |failures: &[ConnectFailure]| {
            let mut attempt = by_table(&pool, 77).expect("attempt");
            for failure in failures.iter().cycle() {
                let failure = (*failure, *failure != Refused);
                match next(&pool, 77, attempt, failure, &Sources::default(), limits) {
                    Some(again) => attempt = again,
                    None => break,
                }
            }
            attempt.number
        };
        assert_eq!(tried(&[Refused]), 12);
        assert_eq!(tried(&[TimedOut]), 3);
        assert_eq!(tried(&[Refused, Refused, TimedOut]), 9);
        assert_eq!(tried(&[Unreachable, Refused, HandshakeFailed, Refused]), 5);
        // Earlier tries extend the limits.
        let begun = Attempt {
            number: 5,
            slow: 2,
            ..by_table(&pool, 77).expect("attempt")
        };
        let expected = TryLimits {
            tries: 16,
            slow_tries: 5,
        };
        assert_eq!(limits.from(begun), expected);
        assert_eq!(TryLimits::NONE.from(begun), TryLimits::NONE);
    }

    #[test]
    fn source_addresses_are_exhausted_before_redispatch() {
        let pool = pool(&[(endpoint(1), 1), (endpoint(2), 1)]);
        let addresses: Vec<IpAddr> = ["127.0.0.1", "::1", "127.0.0.2", "127.0.0.3"]
            .iter()
            .map(|text| text.parse().expect("address"))
            .collect();
        let sources = Sources::new(&addresses);
        let hash = 0x1234_5678_9abc_def0;
        let mut attempt = by_table(&pool, hash).expect("attempt");
        let mut used = BTreeSet::new();
        for _ in 0..3 {
            let toward = address(&pool, attempt.entry).expect("endpoint");
            used.insert(sources.choose(toward, hash, attempt.sources_tried).expect("source"));
            let again = next(
                &pool,
                hash,
                attempt,
                (ConnectFailure::NoLocalPort, true),
                &sources,
                TryLimits::NONE,
            );
            attempt = again.expect("next");
        }
        assert_eq!(used.len(), 3);
        assert!(used.iter().all(IpAddr::is_ipv4));
        assert_eq!((attempt.number, attempt.sources_tried), (2, 0));
    }

    #[test]
    fn avoided_endpoints_are_last_resort() {
        let shares: Vec<(Target, u64)> = (1..=5).map(|last| (endpoint(last), 1)).collect();
        let pool = pool(&shares);
        for hash in (0..500u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let attempt = by_table(&pool, hash).expect("attempt");
            let same = avoiding(&pool, hash, attempt, |entry| entry != attempt.entry);
            assert_eq!(same, attempt, "a healthy first choice is kept");
            let mut along = pool.table.candidates(hash).filter(|entry| *entry != attempt.entry);
            let (second, third) = (along.next().expect("second"), along.next().expect("third"));
            let other = avoiding(&pool, hash, attempt, |entry| entry == attempt.entry || entry == second);
            assert_eq!((other.entry, other.why), (third, Why::Redispatch));
            assert_eq!((other.number, other.first), (attempt.number, attempt.first));
            assert_eq!(avoiding(&pool, hash, attempt, |_| true), attempt);
            // Later tries continue from there without repeating an endpoint.
            let again = refused(&pool, hash, other);
            let again = again.expect("attempt").entry;
            assert!(![attempt.entry, second, third].contains(&again));
        }
    }

    #[test]
    fn redispatch_uses_only_ready_endpoints() {
        let shares: Vec<(Target, u64)> = (1..=6).map(|last| (endpoint(last), 1)).collect();
        let mut pool = pool(&shares);
        for (position, standing) in [(1, EndpointPhase::Draining), (3, EndpointPhase::Leaving)] {
            if let Entry::Endpoint { standing: own, .. } = &mut pool.entries[position] {
                *own = standing;
            }
        }
        let pool = pool.indexed();
        // After a pinned first attempt, redispatch visits each other ready endpoint once.
        for hash in (0..500u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            for (position, kind) in [(0u16, KeyKind::Flow), (1, KeyKind::Flow), (4, KeyKind::Client)] {
                let pinned = address(&pool, position);
                let mut attempt = first(&pool, kind, hash, pinned).expect("attempt");
                assert_eq!((attempt.entry, attempt.why), (position, Why::Pin));
                let mut visited = BTreeSet::from([attempt.entry]);
                while let Some(again) = refused(&pool, hash, attempt) {
                    assert!(pool.is_ready(again.entry) && visited.insert(again.entry));
                    assert_eq!((again.why, again.number), (Why::Redispatch, attempt.number + 1));
                    attempt = again;
                }
                let ready = BTreeSet::from([0, 2, 4, 5, position]);
                assert_eq!(visited, ready);
            }
        }
    }

    #[test]
    fn redispatch_continues_in_newer_pool() {
        let one = pool(&[(endpoint(1), 1), (endpoint(2), 1), (endpoint(3), 1)]);
        let other = pool(&[(endpoint(0), 1), (endpoint(2), 1), (endpoint(3), 1)]);
        for hash in (0..200u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
            let first = by_table(&one, hash).expect("attempt");
            let second = refused(&one, hash, first).expect("attempt");
            for attempt in [first, second] {
                let failed = remap_attempt(attempt, &one, &other);
                let known = address(&one, attempt.entry) != Some(([10, 0, 0, 1], 80).into());
                assert_eq!(failed.entry == GONE, !known);
                let again = refused(&other, hash, failed);
                if let Some(again) = again {
                    assert_ne!(address(&other, again.entry), address(&one, attempt.entry));
                    assert_eq!(again.number, attempt.number + 1);
                } else {
                    assert_eq!(attempt.number, 2);
                }
            }
        }
    }

    #[test]
    fn redispatch_continues_in_prepared_table() {
        let active = pool(&[(endpoint(1), 1)]);
        let coming = pool(&[(endpoint(2), 1), (endpoint(3), 1)]);
        let mut pool = active;
        pool.entries.extend(coming.entries);
        pool.prepared = Some(Phase {
            generation: 2,
            table: coming.table,
            entries: vec![1, 2],
        });
        if let Entry::Endpoint { standing, .. } = &mut pool.entries[0] {
            *standing = EndpointPhase::Leaving;
        }
        let pool = pool.indexed();
        let one = by_table(&pool, 5).expect("attempt");
        assert_eq!(one.why, Why::Leaving);
        let two = refused(&pool, 5, one).expect("second");
        assert_eq!(BTreeSet::from([one.entry, two.entry]), BTreeSet::from([1, 2]));
        assert_eq!(refused(&pool, 5, two), None);
    }
}
