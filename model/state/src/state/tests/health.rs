//! Tests health voting, its effect on pools, and flap damping.

use guideway_maglev::Target;
use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::{EndpointPhase, Entry};
use guideway_resources::kind::Kind;
use guideway_resources::probe::CheckTarget;
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;
use crate::state::Happening;

/// Route `r` has `count` health-checked endpoints; nodes 1, 2 and 3 are live.
fn world(count: u8, check: Value) -> World {
    let mut world = World::new();
    world.add_node("b");
    world.add_node("c");
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(checked(count, check));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    world.create(route("r", "g", refs));
    world
}

fn checked(count: u8, check: Value) -> Value {
    let endpoints = (1..=count).map(|last| json!({"ip": format!("10.0.0.{last}"), "port": 80}));
    let mut json = backend("b", endpoints.collect());
    json["spec"]["healthCheck"] = check;
    json
}

fn endpoint(world: &World, last: u8) -> CheckTarget {
    let mut watched = world.state.check_targets();
    let wanted = |watched: &&CheckTarget| watched.endpoint == ([10, 0, 0, last], 80).into();
    watched.find(wanted).expect("a health-check target").clone()
}

/// Reports a node's vote in the same second as the last command.
fn vote(world: &mut World, node: u64, last: u8, up: bool) -> Outcome {
    let reason = if up { "" } else { "connection refused" }.to_owned();
    let changes = vec![(endpoint(world, last), Some(LocalHealth::new(up, reason)))];
    let command = Command::ReportHealth {
        node: NodeId(node),
        incarnation: Incarnation(1),
        changes,
    };
    world.apply_in_same_second(command)
}

fn all_vote(world: &mut World, last: u8, up: bool) {
    for node in 1..=3 {
        assert_eq!(vote(world, node, last, up), Outcome::Done);
    }
}

/// Endpoints that take new sessions, by the last part of their address.
fn ready(world: &World) -> Vec<u8> {
    endpoint_phase(world, EndpointPhase::Ready)
}

fn endpoint_phase(world: &World, wanted: EndpointPhase) -> Vec<u8> {
    let plan = compile_small(&world.state, None);
    let pool = plan.listeners[0].service.routes()[0].pool.clone();
    let mut found: Vec<u8> = pool
        .entries
        .iter()
        .filter_map(|entry| match entry {
            Entry::Endpoint { address, standing, .. } if *standing == wanted => match address.ip() {
                std::net::IpAddr::V4(ip) => Some(ip.octets()[3]),
                std::net::IpAddr::V6(_) => None,
            },
            _ => None,
        })
        .collect();
    found.sort_unstable();
    found
}

#[test]
fn health_change_needs_live_majority() {
    let mut world = world(3, json!({"active": {}}));
    let before = world.state.active_generation();
    assert_eq!(vote(&mut world, 1, 2, false), Outcome::Done);
    assert_eq!(
        (ready(&world), world.state.active_generation()),
        (vec![1, 2, 3], before)
    );
    // A repeated vote counts once.
    assert_eq!(vote(&mut world, 1, 2, false), Outcome::Done);
    assert_eq!(ready(&world), [1, 2, 3]);
    assert_eq!(vote(&mut world, 3, 2, false), Outcome::Done);
    assert_eq!(
        (ready(&world), world.state.active_generation()),
        (vec![1, 3], before + 1)
    );
    assert_eq!(endpoint_phase(&world, EndpointPhase::Down), [2]);
    let down = endpoint(&world, 2);
    let verdict = world.state.verdict(&down).expect("a verdict");
    assert_eq!((verdict.down, verdict.reason.as_str()), (true, "connection refused"));
    // Up again: one vote is not enough either.
    assert_eq!(vote(&mut world, 1, 2, true), Outcome::Done);
    assert_eq!(ready(&world), [1, 3]);
    assert_eq!(vote(&mut world, 2, 2, true), Outcome::Done);
    assert_eq!(
        (ready(&world), world.state.active_generation()),
        (vec![1, 2, 3], before + 2)
    );
    let happened: Vec<bool> = world
        .state
        .events()
        .filter_map(|event| {
            let Happening::Health { down, .. } = &event.what else {
                return None;
            };
            Some(*down)
        })
        .collect();
    assert_eq!(happened, [true, false]);
}

#[test]
fn node_loss_delays_the_recount() {
    let mut world = world(2, json!({"active": {}}));
    assert_eq!(vote(&mut world, 1, 2, false), Outcome::Done);
    world.node_down(2, 1);
    world.node_down(3, 1);
    // The only live node votes down, but a node loss alone changes no status.
    assert_eq!(ready(&world), [1, 2]);
    let next = world.state.next_expiry().expect("the recount");
    assert_eq!(next.0 - world.state.time().0, 5000);
    world.wait(4);
    world.expire();
    assert_eq!(ready(&world), [1]);
    // A restart drops the previous incarnation's votes.
    world.node_up(2, 1, "b");
    world.node_up(1, 2, "a");
    let down = endpoint(&world, 2);
    assert!(world.state.verdict(&down).expect("a verdict").votes.is_empty());
    assert_eq!(ready(&world), [1], "without votes the verdict stands");
    assert_eq!(
        vote(&mut world, 1, 2, true),
        Outcome::Refused(Refusal::StaleIncarnation(NodeId(1)))
    );
}

#[test]
fn panic_mode_follows_threshold() {
    let mut world = world(2, json!({"active": {}}));
    all_vote(&mut world, 1, false);
    assert_eq!(ready(&world), [2]);
    all_vote(&mut world, 2, false);
    assert_eq!(ready(&world), [0; 0]);
    world.replace(checked(2, json!({"active": {}, "panicThreshold": 1})));
    assert_eq!(ready(&world), [1, 2]);
    world.replace(checked(2, json!({"active": {}, "panicThreshold": 60})));
    all_vote(&mut world, 1, true);
    assert_eq!(ready(&world), [1, 2], "half of them is less than 60 %");
    world.replace(checked(2, json!({"active": {}, "panicThreshold": 50})));
    assert_eq!(ready(&world), [1]);
}

#[test]
fn hold_down_grows_with_each_flap() {
    let mut world = world(2, json!({"active": {}}));
    let mut waits = Vec::new();
    for _ in 0..9 {
        world.wait(1);
        all_vote(&mut world, 2, false);
        let down = endpoint(&world, 2);
        let since = world.state.verdict(&down).expect("a verdict").since;
        all_vote(&mut world, 2, true);
        let rises = world.state.verdict(&down).expect("a verdict").rises;
        waits.push(rises.map_or(0, |rises| (rises.0 - since.0) / 1000));
        let Some(rises) = rises else { continue };
        assert!(world.state.is_down(&down));
        world.wait((rises.0 - world.state.time().0) / 1000);
        world.expire();
        assert!(!world.state.is_down(&down));
    }
    assert_eq!(waits, [0, 1, 2, 4, 8, 16, 32, 60, 60]);
    // A stable minute resets the flap count.
    world.wait(61);
    all_vote(&mut world, 2, false);
    all_vote(&mut world, 2, true);
    assert!(!world.state.is_down(&endpoint(&world, 2)));
}

#[test]
fn rate_limit_masks_failures_and_defers_recoveries() {
    let mut world = world(20, json!({"active": {}}));
    let before = world.state.active_generation();
    let turns = u8::try_from(guideway_compiler::record::PoolHealth::MAX_TURNS).expect("count in range");
    for last in 1..=turns {
        all_vote(&mut world, last, false);
    }
    let generations = u64::from(turns);
    assert_eq!(world.state.active_generation(), before + generations);
    // The next failure is masked, without a table change.
    all_vote(&mut world, 10, false);
    assert_eq!(world.state.active_generation(), before + generations);
    assert!(!ready(&world).contains(&10));
    assert!(endpoint_phase(&world, EndpointPhase::Down).contains(&10));
    // A recovery is deferred.
    all_vote(&mut world, 1, true);
    assert!(!ready(&world).contains(&1));
    // Masked and up again: it takes sessions at once, since the tables have it.
    all_vote(&mut world, 10, true);
    assert!(ready(&world).contains(&10));
    // A configuration change applies all deferred changes, and is not rate-limited.
    let mut other = world.clone();
    other.replace(checked(19, json!({"active": {}})));
    assert!(ready(&other).contains(&1));
    // The limit frees a slot one minute after the first change.
    let next = world.state.next_expiry().expect("a pending timer");
    assert!(next.0 <= world.state.time().0 + 60_000);
    world.wait(60);
    world.expire();
    assert!(ready(&world).contains(&1));
    assert_eq!(world.state.active_generation(), before + generations + 1);
}

#[test]
fn only_healthy_endpoint_bypasses_rate_limit() {
    let mut world = world(8, json!({"active": {}, "panicThreshold": 1}));
    for last in 1..=8 {
        all_vote(&mut world, last, false);
    }
    assert_eq!(
        ready(&world),
        [1, 2, 3, 4, 5, 6, 7, 8],
        "all are down, and all are used"
    );
    // With the rate limit exhausted, one endpoint recovers and fails, then another recovers.
    all_vote(&mut world, 1, true);
    assert_eq!(ready(&world), [1]);
    all_vote(&mut world, 1, false);
    all_vote(&mut world, 7, true);
    assert_eq!(ready(&world), [7]);
}

#[test]
fn primary_failover_bypasses_rate_limit() {
    let mut world = world(2, json!({"active": {}, "panicThreshold": 0}));
    let route = key(Kind::TcpRoute, "default", "r");
    all_vote(&mut world, 2, false);
    for (old, new) in [(1, 2), (2, 1), (1, 2), (2, 1), (1, 2)] {
        all_vote(&mut world, old, false);
        assert_eq!(ready(&world), [0; 0]);
        all_vote(&mut world, new, true);
        let rises = world
            .state
            .verdict(&endpoint(&world, new))
            .and_then(|verdict| verdict.rises);
        if let Some(rises) = rises {
            world.wait((rises.0 - world.state.time().0) / 1000);
            world.expire();
        }
        assert_eq!(ready(&world), [new]);
    }
    let health = &world.state.pool(&route).expect("a pool").health;
    let first = health.turns.first().expect("recorded changes");
    assert!(
        world.state.time().0 - first.0 < 60_000,
        "all changes are within the window"
    );
    assert_eq!(
        health.turns.len(),
        guideway_compiler::record::PoolHealth::MAX_TURNS,
        "the history is bounded"
    );
}

/// Exhausts the rate limit by flapping a spare endpoint.
fn exhaust_rate_limit(world: &mut World, last: u8) {
    let route = key(Kind::TcpRoute, "default", "r");
    let turns = |world: &World| world.state.pool(&route).expect("a pool").health.turns.len();
    let mut up = true;
    while turns(world) < guideway_compiler::record::PoolHealth::MAX_TURNS {
        up = !up;
        all_vote(world, last, up);
        if let Some(rises) = world
            .state
            .verdict(&endpoint(world, last))
            .and_then(|verdict| verdict.rises)
        {
            world.wait((rises.0 - world.state.time().0) / 1000);
            world.expire();
        }
    }
}

#[test]
fn backend_ref_is_not_starved_by_another() {
    // `b` has one endpoint at a time, and `canary` is always up.
    let mut world = world(4, json!({"active": {}, "panicThreshold": 0}));
    let mut canary = backend("canary", json!([{"ip": "10.0.0.9", "port": 80}]));
    canary["spec"]["healthCheck"] = json!({"active": {}});
    world.create(canary);
    let to =
        |name: &str, weight: u32| json!({"group": "guideway.dev", "kind": "Backend", "name": name, "weight": weight});
    world.replace(route("r", "g", json!([to("b", 90), to("canary", 10)])));
    for last in [2, 4] {
        all_vote(&mut world, last, false);
    }
    exhaust_rate_limit(&mut world, 3);
    assert_eq!(ready(&world)[0], 1);
    all_vote(&mut world, 3, false);
    all_vote(&mut world, 1, false);
    assert_eq!(ready(&world), [9]);
    let plan = compile_small(&world.state, None);
    let table = &plan.listeners[0].service.routes()[0].pool.table;
    let shares = table.targets().iter().zip(table.shares());
    let refused = shares.filter(|(target, _)| matches!(target, Target::Reject(_)));
    let refused: usize = refused.map(|(_, rows)| rows).sum();
    assert!(
        refused * 2 > table.rows().len(),
        "the share of `b` must not go to `canary`"
    );
    all_vote(&mut world, 2, true);
    if let Some(rises) = world
        .state
        .verdict(&endpoint(&world, 2))
        .and_then(|verdict| verdict.rises)
    {
        world.wait((rises.0 - world.state.time().0) / 1000);
        world.expire();
    }
    assert_eq!(ready(&world), [2, 9]);
}

#[test]
fn undrained_endpoint_returns_immediately() {
    let mut world = world(3, json!({"active": {}}));
    let target = json!({"endpoint": {"ip": "10.0.0.1", "port": 80}});
    world.create(json!({"kind": "Drain", "metadata": {"name": "d"}, "spec": {"target": target}}));
    all_vote(&mut world, 1, false);
    exhaust_rate_limit(&mut world, 3);
    all_vote(&mut world, 1, true);
    assert!(!ready(&world).contains(&1));
    world.delete(Kind::Drain, "", "d");
    assert!(ready(&world).contains(&1), "ending a drain is not rate-limited");
}

#[test]
fn report_contains_only_changed_votes() {
    let mut world = world(3, json!({"active": {}}));
    let report = |world: &World, node: u64, down: &[u8]| {
        let found = |last: &u8| {
            let (up, reason) = (false, String::new());
            (endpoint(world, *last), LocalHealth::new(up, reason))
        };
        let down = down.iter().map(found).collect();
        world.state.health_report(NodeId(node), Incarnation(1), &down, |_| true)
    };
    assert!(report(&world, 1, &[]).is_empty(), "a healthy cluster reports nothing");
    for node in 1..=3 {
        let changes = report(&world, node, &[2]);
        assert_eq!(changes.len(), 1);
        let command = Command::ReportHealth {
            node: NodeId(node),
            incarnation: Incarnation(1),
            changes,
        };
        assert_eq!(world.apply(command), Outcome::Done);
        assert!(report(&world, node, &[2]).is_empty());
    }
    let changes = report(&world, 1, &[]);
    assert!(
        matches!(changes.as_slice(), [(_, Some(LocalHealth { up: true, .. }))]),
        "{changes:?}"
    );
    // A node withdraws its down vote when the endpoint recovers.
    vote(&mut world, 1, 3, false);
    let changes = report(&world, 1, &[2]);
    assert!(matches!(changes.as_slice(), [(_, None)]), "{changes:?}");
}

#[test]
fn closing_sessions_needs_policy_and_alternative() {
    let mut world = world(2, json!({"active": {}}));
    all_vote(&mut world, 1, false);
    assert_eq!(world.state.closing_endpoints().len(), 0);
    world.replace(checked(
        2,
        json!({"active": {}, "sessionsOnDown": "Close", "panicThreshold": 1}),
    ));
    let closing = world.state.closing_endpoints();
    let expected = ("default/r".to_owned(), ([10, 0, 0, 1], 80).into());
    assert_eq!(closing.into_iter().collect::<Vec<_>>(), [expected]);
    all_vote(&mut world, 2, false);
    assert_eq!(world.state.closing_endpoints().len(), 0, "panic mode");
}

#[test]
fn draining_endpoint_is_health_checked() {
    let mut world = world(3, json!({"active": {}, "sessionsOnDown": "Close", "panicThreshold": 1}));
    let target = json!({"endpoint": {"ip": "10.0.0.3", "port": 80}});
    world.create(json!({"kind": "Drain", "metadata": {"name": "d"}, "spec": {"target": target}}));
    let closing = |world: &World| -> Vec<u16> {
        let closing = world.state.closing_endpoints().into_iter();
        closing.map(|(_, endpoint)| endpoint.port()).collect()
    };
    assert_eq!(
        (endpoint_phase(&world, EndpointPhase::Draining), closing(&world)),
        (vec![3], vec![])
    );
    all_vote(&mut world, 3, false);
    assert_eq!(
        (endpoint_phase(&world, EndpointPhase::Down), closing(&world)),
        (vec![3], vec![80])
    );
    // Without a healthy alternative, it keeps its sessions.
    all_vote(&mut world, 1, false);
    all_vote(&mut world, 2, false);
    assert_eq!(
        (endpoint_phase(&world, EndpointPhase::Draining), closing(&world)),
        (vec![3], vec![])
    );
    assert_eq!(ready(&world), [1, 2]);
    all_vote(&mut world, 2, true);
    all_vote(&mut world, 3, true);
    assert_eq!(
        (endpoint_phase(&world, EndpointPhase::Draining), ready(&world)),
        (vec![3], vec![2])
    );
}

#[test]
fn identical_checks_share_one_target() {
    let mut world = world(2, json!({"active": {}}));
    world.create(gateway("h", json!([tcp("pg", 5433)])));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    world.create(route("other", "h", refs));
    assert_eq!(world.state.check_targets().count(), 2);
    all_vote(&mut world, 2, false);
    let shared = endpoint(&world, 2);
    let routes: Vec<_> = world.state.routes_of_target(&shared).collect();
    assert_eq!(routes.len(), 2);
    for route in routes {
        assert!(!world.state.takes_sessions(route, shared.endpoint), "{route:?}");
    }
}

#[test]
fn replacement_check_inherits_down_status() {
    let mut world = world(3, json!({"active": {}, "panicThreshold": 0}));
    all_vote(&mut world, 2, false);
    all_vote(&mut world, 3, false);
    world.replace(checked(3, json!({"active": {"interval": "1s"}, "panicThreshold": 0})));
    let verdict = world.state.verdict(&endpoint(&world, 2)).expect("a verdict");
    assert!(
        verdict.down && verdict.votes.is_empty(),
        "the new check has no votes yet: {verdict:?}"
    );
    assert_eq!(ready(&world), [1]);
    all_vote(&mut world, 2, true);
    assert_eq!(ready(&world), [1, 2]);
    // A passive-only check does not inherit DOWN, since no vote could clear it.
    world.replace(checked(3, json!({"passive": {}})));
    assert_eq!(ready(&world), [1, 2, 3]);
}

#[test]
fn unused_targets_are_removed() {
    let mut world = world(2, json!({"active": {}}));
    all_vote(&mut world, 2, false);
    let gone = endpoint(&world, 2);
    // A changed check is a new target.
    world.replace(checked(2, json!({"active": {"interval": "1s"}})));
    assert_eq!(world.state.verdict(&gone), None);
    world.replace(checked(1, json!({"active": {"interval": "1s"}})));
    assert_eq!(world.state.verdicts().count(), 0);
    let route = key(Kind::TcpRoute, "default", "r");
    assert_eq!(world.state.check_targets_of(&route).len(), 1);
    world.delete(Kind::TcpRoute, "default", "r");
    assert_eq!(world.state.check_targets().count(), 0);
}

#[test]
fn a_witness_breaks_a_tie_and_abstains_otherwise() {
    let mut world = world(1, json!({"active": {}}));
    let facts = guideway_plan::node::NodeInfo {
        witness: true,
        ..crate::fixture::facts("c")
    };
    let (node, incarnation) = (NodeId(3), Incarnation(1));
    let command = Command::NodeUp {
        node,
        incarnation,
        facts,
    };
    world.apply(command);
    let is_down = |world: &World| world.state.is_down(&endpoint(world, 1));
    vote(&mut world, 1, 1, false);
    assert!(!is_down(&world));
    vote(&mut world, 2, 1, false);
    assert!(is_down(&world));

    vote(&mut world, 1, 1, true);
    world.wait(600);
    world.expire();
    assert!(is_down(&world), "one of two nodes is no majority");
    vote(&mut world, 3, 1, true);
    world.wait(600);
    world.expire();
    assert!(!is_down(&world));

    world.node_down(2, 1);
    vote(&mut world, 1, 1, false);
    assert!(is_down(&world), "the remaining node decides alone");
}

#[test]
fn failing_open_needs_a_threshold_or_a_retry_of_the_same_test() {
    let ready_when_down = |check: Value, retries: bool| {
        let mut world = world(2, check);
        let timeout = json!({"tcp": {"retryTimeout": retries.then_some("5s")}});
        let target = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
        world.create(json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "p"}, "spec": {"targetRefs": [target], "timeout": timeout}}));
        (1..=2).for_each(|last| all_vote(&mut world, last, false));
        ready(&world).len()
    };
    assert_eq!(ready_when_down(json!({"active": {}}), false), 0);
    assert_eq!(ready_when_down(json!({"active": {}, "panicThreshold": 1}), false), 2);
    assert_eq!(ready_when_down(json!({"active": {}}), true), 2);
    assert_eq!(ready_when_down(json!({"active": {"type": "HTTP"}}), true), 0);
}

#[test]
fn the_last_endpoint_is_not_held_down() {
    let mut world = world(2, json!({"active": {}}));
    for up in [false, true, false, true] {
        all_vote(&mut world, 1, up);
    }
    assert_eq!(ready(&world), [2]);
    all_vote(&mut world, 2, false);
    assert_eq!(ready(&world), [1]);
    all_vote(&mut world, 1, false);
    all_vote(&mut world, 1, true);
    assert_eq!(ready(&world), [1]);
}

#[test]
fn a_new_endpoint_that_fails_gets_that_reason() {
    let mut world = world(2, json!({"active": {"initialState": "Down"}}));
    all_vote(&mut world, 1, false);
    assert_eq!(
        world.state.verdict(&endpoint(&world, 1)).expect("a status").reason,
        "connection refused"
    );
}

#[test]
fn probes_that_make_the_server_work_are_rarer_and_all_are_patient() {
    for (active, interval_and_timeout) in [
        (json!({}), (500, 2000)),
        (json!({"type": "HTTP"}), (2000, 2000)),
        (json!({"proxyProtocol": "V2"}), (2000, 2000)),
        (json!({"type": "HTTP", "interval": "100ms"}), (100, 2000)),
        (json!({"interval": "5s"}), (5000, 5000)),
        (json!({"timeout": "1s"}), (500, 1000)),
    ] {
        let check = endpoint(&world(1, json!({ "active": active })), 1).check;
        assert_eq!((check.interval_ms, check.timeout_ms), interval_and_timeout, "{active}");
    }
}
