//! Setting the time back after a wrong clock has moved it a year ahead.

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::kind::Kind;
use guideway_resources::meta::{Timestamp, UnixMillis};
use serde_json::{Value, json};

use super::{invariants, oracle};
use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, refused, route, tcp};
use crate::outcome::{Outcome, Refusal};

const YEAR: u64 = 365 * 24 * 3600;

/// A route with two checked endpoints on three nodes, and the true time.
fn world() -> (World, UnixMillis) {
    let mut world = World::new();
    world.add_node("b");
    world.add_node("c");
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let mut checked = backend(
        "b",
        json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80}]),
    );
    checked["spec"]["healthCheck"] = json!({"active": {}});
    world.create(checked);
    world.create(to_backend("r"));
    let now = UnixMillis(world.state.time().0 + 60_000);
    (world, now)
}

fn to_backend(name: &str) -> Value {
    route(
        name,
        "g",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]),
    )
}

fn vote(world: &mut World, up: bool) {
    let target = world.state.check_targets().next().expect("a target").clone();
    for node in [1, 2] {
        world.apply_in_same_second(Command::ReportHealth {
            node: NodeId(node),
            incarnation: Incarnation(1),
            changes: vec![(target.clone(), Some(LocalHealth::new(up, String::new())))],
        });
    }
}

fn set_back(world: &mut World, to: UnixMillis) {
    world.set_clock(to);
    assert_eq!(world.apply_in_same_second(Command::SetTimeBack { to }), Outcome::Done);
    oracle::check_derived(&world.state, world.state.time());
    invariants::check_phases(&world.state);
    oracle::check_same(&world.state, &oracle::restored(&world.state));
}

#[test]
fn no_time_stays_ahead_and_timers_keep_what_is_left() {
    let (mut world, now) = world();
    world.wait(YEAR);
    world.node_down(3, 1);
    for up in [false, true, false, true] {
        vote(&mut world, up);
    }
    world.create(json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": "d"},
        "spec": {"target": {"endpoint": {"ip": "10.0.0.2", "port": 80}}, "deadline": "10m", "force": true},
    }));
    let left = |world: &World| world.state.next_expiry().expect("a timer").0 - world.state.time().0;
    let before = left(&world);
    set_back(&mut world, now);
    assert_eq!((world.state.time(), left(&world)), (now, before));

    // A new timer that `shift.rs` forgets shows here as a number or a date.
    let (day, year) = (24 * 3_600_000, YEAR * 1000);
    let wrong = now.0 + day..now.0 + 2 * year;
    let wrong_year = Timestamp::from(UnixMillis(now.0 + year)).to_string()[..5].to_owned();
    for record in world.state.snapshot_records() {
        let text = String::from_utf8(record).expect("JSON");
        let mut numbers = text
            .split(|c: char| !c.is_ascii_digit())
            .filter_map(|digits| digits.parse::<u64>().ok());
        assert!(
            !numbers.any(|number| wrong.contains(&number)) && !text.contains(&wrong_year),
            "{text}"
        );
    }
}

#[test]
fn the_older_route_still_wins() {
    let (mut world, now) = world();
    // After a second jump, the same step back would make this route older than the first.
    world.wait(YEAR);
    world.create(to_backend("a-later"));
    world.wait(YEAR);
    world.expire();
    set_back(&mut world, now);
    let created = |name| {
        let route = world.state.get(&key(Kind::TcpRoute, "default", name));
        route
            .and_then(|route| route.meta().creation_timestamp)
            .expect("a route")
    };
    assert!(created("r") < created("a-later") && created("a-later") <= now.into());
}

#[test]
fn bans_are_accepted_again() {
    let (mut world, now) = world();
    let ban = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Ban", "metadata": {"name": "a"},
        "spec": {"cidrs": ["192.0.2.1"], "until": Timestamp::from(UnixMillis(now.0 + 3_600_000))},
    });
    world.wait(YEAR);
    let command = world.creation(ban.clone());
    assert!(matches!(refused(world.apply(command)), Refusal::Invalid { .. }));
    set_back(&mut world, now);
    world.create(ban);
}

#[test]
fn it_never_moves_the_time_ahead() {
    let command = Command::SetTimeBack {
        to: UnixMillis(u64::MAX),
    };
    let mut world = World::new();
    let before = world.state.time();
    world.apply_in_same_second(command);
    assert_eq!(world.state.time(), before);
}
