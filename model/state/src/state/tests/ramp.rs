//! Tests slow start: the table share of a new or recovered endpoint, and the rate of table changes.

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::Entry;
use guideway_resources::kind::Kind;
use guideway_resources::probe::CheckTarget;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::invariants::check_phases;
use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::outcome::Outcome;
use crate::plan::tests::compile_small;
use crate::state::State;

/// Route `r` has `count` endpoints with health checks and slow start.
fn world(count: u8) -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(starting(count, "30s"));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    world.create(route("r", "g", refs));
    world
}

fn starting(count: u8, window: &str) -> Value {
    let endpoints = (1..=count).map(|last| json!({"ip": format!("10.0.0.{last}"), "port": 80}));
    let mut json = backend("b", endpoints.collect());
    json["spec"]["healthCheck"] = json!({"active": {}, "slowStart": {"window": window}});
    json
}

/// Reports the only node's vote.
fn vote(world: &mut World, last: u8, up: bool) {
    let wanted = |watched: &&CheckTarget| watched.endpoint == ([10, 0, 0, last], 80).into();
    let watched = world
        .state
        .check_targets()
        .find(wanted)
        .expect("a health-check target")
        .clone();
    let reason = String::new();
    let command = Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes: vec![(watched, Some(LocalHealth::new(up, reason)))],
    };
    assert_eq!(world.apply_in_same_second(command), Outcome::Done);
}

/// An endpoint's rows, and the table size.
fn rows(world: &World, last: u8) -> (usize, usize) {
    let plan = compile_small(&world.state, None);
    let pool = plan.listeners[0].service.routes()[0].pool.clone();
    let index = pool.entries.iter().position(|entry| match entry {
        Entry::Endpoint { address, .. } => *address == ([10, 0, 0, last], 80).into(),
        Entry::Reject { .. } => false,
    });
    let shares = pool.table.shares();
    let own = index.and_then(|index| shares.get(index)).copied().unwrap_or_default();
    (own, shares.iter().sum())
}

/// Whether an endpoint has this fraction of the rows, to within one row.
fn has(world: &World, last: u8, (parts, of): (usize, usize)) -> bool {
    let (own, all) = rows(world, last);
    own.abs_diff(all * parts / of) <= 1
}

/// Advances to the next timer.
fn next(world: &mut World) -> u64 {
    let next = world.state.next_expiry().expect("a pending timer").0;
    let waited = (next - world.state.time().0).div_ceil(1000);
    // The fixture adds a second.
    world.wait(waited.saturating_sub(1));
    world.expire();
    waited
}

#[test]
fn recovered_endpoint_ramps_up_in_steps() {
    let mut world = world(4);
    assert!(
        (1..=4).all(|last| has(&world, last, (1, 4))),
        "no slow start when all endpoints are new"
    );
    vote(&mut world, 4, false);
    assert_eq!(rows(&world, 4).0, 0);
    vote(&mut world, 4, true);
    let before = world.state.active_generation();
    for (step, shares) in [(1, 13), (2, 14), (3, 15), (4, 16)].into_iter().enumerate() {
        if step > 0 {
            assert_eq!(next(&mut world), 10, "a third of the window");
        }
        assert!(has(&world, 4, shares), "{shares:?}: {:?}", rows(&world, 4));
        assert_eq!(
            world.state.active_generation(),
            before + u64::try_from(step).expect("count in range")
        );
    }
    assert_eq!(world.state.next_expiry(), None, "slow start has finished");
}

#[test]
fn added_endpoint_ramps_until_policy_is_removed() {
    let mut world = world(3);
    world.replace(starting(4, "1m"));
    assert!(has(&world, 4, (1, 13)), "{:?}", rows(&world, 4));
    world.wait(20);
    world.expire();
    assert!(has(&world, 4, (2, 14)), "{:?}", rows(&world, 4));
    let mut json = starting(4, "1m");
    json["spec"]["healthCheck"] = json!({"active": {}});
    world.replace(json);
    assert!(has(&world, 4, (1, 4)), "{:?}", rows(&world, 4));
}

#[test]
fn ramp_reserves_a_change_for_failures() {
    let mut world = world(9);
    for last in 1..=2 {
        vote(&mut world, last, false);
        vote(&mut world, last, true);
    }
    vote(&mut world, 4, false);
    // Five changes within the minute: a step waits, and a failure does not.
    let before = world.state.active_generation();
    assert_eq!(next(&mut world), 10);
    assert_eq!(world.state.active_generation(), before);
    vote(&mut world, 3, false);
    assert_eq!(world.state.active_generation(), before + 1);
    while world.state.next_expiry().is_some() {
        next(&mut world);
    }
    assert!(
        has(&world, 1, (1, 7)) && has(&world, 2, (1, 7)),
        "{:?}",
        rows(&world, 1)
    );
}

/// Three endpoint restarts have exhausted the rate limit, so a fourth endpoint that is down is masked.
fn masking_world() -> World {
    let mut world = world(9);
    for last in 1..=3 {
        vote(&mut world, last, false);
        vote(&mut world, last, true);
    }
    vote(&mut world, 4, false);
    assert!(!takes(&world, 4));
    world
}

fn takes(world: &World, last: u8) -> bool {
    let route = key(Kind::TcpRoute, "default", "r");
    world.state.takes_sessions(&route, ([10, 0, 0, last], 80).into())
}

/// Checks that a state restored from a snapshot behaves the same.
fn check_snapshot(world: &World) {
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    let restored = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("valid snapshot");
    assert_eq!(restored.pools, world.state.pools);
    assert_eq!(restored.health, world.state.health);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    #[test]
    fn health_state_always_survives_snapshot(
        votes in prop::collection::vec((1_u8..6, any::<bool>(), 0_u64..10), 10..40),
    ) {
        let mut world = world(5);
        for (last, up, seconds) in votes {
            world.wait(seconds);
            if seconds % 2 == 0 {
                world.expire();
            }
            vote(&mut world, last, up);
            check_phases(&world.state);
            check_snapshot(&world);
        }
    }
}

#[test]
fn recovery_unmasks_on_every_node() {
    let mut world = masking_world();
    check_snapshot(&world);
    // It recovers while the other endpoints' steps are deferred.
    world.wait(10);
    vote(&mut world, 4, true);
    assert!(takes(&world, 4));
    assert!(has(&world, 4, (4, 27)), "no table may change: {:?}", rows(&world, 4));
    check_snapshot(&world);
}

#[test]
fn unmasked_endpoint_ramps_if_rate_limit_allows() {
    let mut world = masking_world();
    world.wait(60);
    vote(&mut world, 4, true);
    assert!(has(&world, 4, (1, 33)), "{:?}", rows(&world, 4));
}

#[test]
fn endpoints_that_are_new_together_share_evenly_from_their_first_check() {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let starting_down = |count| {
        let mut json = starting(count, "60s");
        json["spec"]["healthCheck"]["active"]["initialState"] = json!("Down");
        json
    };
    world.create(starting_down(10));
    world.create(route(
        "r",
        "g",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]),
    ));
    (1..=9).for_each(|last| vote(&mut world, last, true));
    assert!((1..=9).all(|last| has(&world, last, (1, 9))));

    // One that has failed, or is added later, starts slowly.
    vote(&mut world, 10, false);
    world.replace(starting_down(11));
    vote(&mut world, 10, true);
    vote(&mut world, 11, true);
    assert!(has(&world, 10, (1, 38)) && has(&world, 11, (1, 38)));
}
