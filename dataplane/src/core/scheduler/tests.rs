//! The order of selections, and of redispatch to standby endpoints.

use std::sync::Arc;

use guideway_maglev::{Seed, Table, TableSize, Target, Weighted};
use guideway_plan::plan::{EndpointPhase, Entry, KeyKind, PoolId, Standby};
use guideway_plan::values::Failback;
use guideway_plan::values::Uid;

use super::*;
use crate::core::selection::{ConnectFailure, Sources, TryLimits};

fn address(entry: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 100 + entry))
}

fn endpoint(entry: u16, standing: EndpointPhase) -> Entry {
    Entry::Endpoint {
        address: address(entry),
        origin: String::new(),
        upstream: Arc::default(),
        standing,
    }
}

fn table(weights: &[(u16, u64)]) -> Arc<Table> {
    let weighted = weights.iter().map(|&(entry, weight)| Weighted {
        target: Target::Endpoint(address(entry)),
        weight,
    });
    let weighted: Vec<Weighted> = weighted.collect();
    Arc::new(Table::build(TableSize::SMALLEST, Seed([3; 16]), &weighted).expect("few targets"))
}

fn pool(algorithm: Algorithm, weights: &[u64]) -> Pool {
    let weights: Vec<(u16, u64)> = (0..).zip(weights.iter().copied()).collect();
    let entries = weights.iter().map(|(entry, _)| endpoint(*entry, EndpointPhase::Ready));
    let id = PoolId {
        route: Uid::default(),
        rule: 0,
    };
    let mut pool = Pool::new(id, table(&weights), entries.collect());
    pool.balancing.algorithm = algorithm;
    pool.balancing.weights = weights;
    pool
}

/// With two standby endpoints in the mode `First`, as its last entries.
fn with_standby(mut pool: Pool) -> Pool {
    let first = u16::try_from(pool.entries.len()).expect("few entries");
    let entries = vec![first, first + 1];
    pool.entries
        .extend(entries.iter().map(|entry| endpoint(*entry, EndpointPhase::Standby)));
    pool.standby = Some(Box::new(Standby {
        table: table(&[(first, 1)]),
        failback: entries.iter().map(|entry| (*entry, Failback::Keep)).collect(),
        entries,
        overflows: false,
    }));
    pool.indexed()
}

#[test]
fn round_robin_interleaves_by_weight_and_skips() {
    let pool = pool(Algorithm::RoundRobin, &[3, 2, 1]);
    let mut scheduler = Scheduler::default();
    let order: Vec<u16> = (0..12).filter_map(|_| scheduler.select(&pool, |_| false)).collect();
    assert_eq!(order, [0, 1, 0, 2, 1, 0, 0, 1, 0, 2, 1, 0]);
    assert_eq!(scheduler.select(&pool, |entry| entry != 2), Some(2));
    assert_eq!(scheduler.select(&pool, |_| true), None);
}

#[test]
fn least_connections_follows_weights_and_closes() {
    let pool = pool(Algorithm::LeastConnections, &[1, 3]);
    let mut scheduler = Scheduler::default();
    let open = |scheduler: &mut Scheduler| {
        let entry = scheduler.select(&pool, |_| false).expect("an endpoint");
        scheduler.opened(address(entry));
        entry
    };
    let light = (0..40).filter(|_| open(&mut scheduler) == 0).count();
    assert_eq!(light, 10);
    for _ in 0..5 {
        scheduler.closed(address(0));
    }
    let next: Vec<u16> = (0..5).map(|_| open(&mut scheduler)).collect();
    assert_eq!(next, [0; 5]);
}

#[test]
fn removed_idle_endpoints_are_pruned() {
    let mut scheduler = Scheduler::default();
    scheduler.select(&pool(Algorithm::RoundRobin, &[1; 9]), |_| false);
    scheduler.opened(address(8));
    scheduler.select(&pool(Algorithm::RoundRobin, &[1]), |_| false);
    let known: Vec<SocketAddr> = scheduler.loads.keys().copied().collect();
    assert_eq!(known, [address(0), address(8)]);
}

#[test]
fn datagrams_skip_suspended_endpoint() {
    let pool = with_standby(pool(Algorithm::RoundRobin, &[1, 1]));
    let mut rotation = Rotation::default();
    let four = |rotation: &mut Rotation, now: Micros| {
        let attempts = (0..4).map(|_| rotation.select(&pool, now, |_| false).expect("an endpoint"));
        attempts.map(|attempt| attempt.entry).collect::<Vec<u16>>()
    };
    assert_eq!(four(&mut rotation, Micros(0)), [0, 1, 0, 1]);
    rotation.suspend(0, Micros(0));
    assert_eq!(four(&mut rotation, Micros(0)), [1; 4]);
    rotation.suspend(1, Micros(0));
    assert_eq!(four(&mut rotation, Micros(0)), [2; 4]);
    assert_eq!(four(&mut rotation, Micros(0).after(SUSPENSION)), [0, 1, 0, 1]);
}

#[test]
fn standby_endpoints_are_tried_last_even_beyond_the_limits() {
    let pool = with_standby(pool(Algorithm::Maglev, &[1; 4]));
    // A letter for each attempt: `p` for a primary endpoint, `A` and `B` for the standby ones.
    let tried = |pinned: Option<u16>, failure: ConnectFailure, tries: u8| {
        let limits = TryLimits { tries, slow_tries: 3 };
        let failure = (failure, failure == ConnectFailure::TimedOut);
        let first = selection::first(&pool, KeyKind::Flow, 77, pinned.map(address)).ok();
        let next = |failed: &Attempt| selection::next(&pool, 77, *failed, failure, &Sources::default(), limits);
        let attempts = std::iter::successors(first, next);
        let letters = attempts.map(|attempt| match attempt.entry {
            4 => 'A',
            5 => 'B',
            _ => 'p',
        });
        letters.collect::<String>()
    };
    assert_eq!(tried(None, ConnectFailure::Refused, 12), "ppppAB");
    assert_eq!(tried(None, ConnectFailure::TimedOut, 12), "pppAB");
    assert_eq!(tried(None, ConnectFailure::Full, 12), "pppp");
    assert_eq!(tried(None, ConnectFailure::Refused, 1), "p");
    assert_eq!(tried(Some(4), ConnectFailure::Refused, 12), "AppppB");
}
