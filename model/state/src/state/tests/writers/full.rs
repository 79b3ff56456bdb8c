//! A server that is full keeps its status, and is a problem. The level that reports this also changes the Redis check.

use std::collections::BTreeMap;

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::level;
use guideway_resources::meta::UnixMillis;
use serde_json::json;

use super::{database, open, open_world, reference, server, vote, world};
use crate::command::Command;
use crate::fixture::{World, gateway, route, tcp};
use crate::problems::{self, Severity};

/// Reports that the first server is full, as the node would.
fn report_full(world: &mut World, status: LocalHealth) {
    let target = world.state.check_targets().next().expect("a target").clone();
    let full = Some("too many clients".to_owned());
    let found = BTreeMap::from([(target, LocalHealth { full, ..status })]);
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let report = |world: &World| world.state.health_report(node, incarnation, &found, |_| false);
    let changes = report(world);
    world.apply_in_same_second(Command::ReportHealth {
        node,
        incarnation,
        changes,
    });
    assert_eq!(report(world), []);
}

fn full_servers(world: &World) -> Vec<(String, Severity)> {
    let mut all = problems::list(&world.state, UnixMillis(0));
    all.retain(|problem| problem.reason == "EndpointFull");
    all.into_iter()
        .map(|problem| (problem.name, problem.severity))
        .collect()
}

#[test]
fn full_writer_stays_with_a_warning() {
    for status in [LocalHealth::new(true, String::new()), LocalHealth::undecided()] {
        let mut world = open_world();
        report_full(&mut world, status);
        assert_eq!(open(&world), Some((server(1), 1)));
        assert_eq!(full_servers(&world), [(server(1).to_string(), Severity::Warning)]);
        vote(&mut world, 1, true);
        assert_eq!(full_servers(&world), []);
    }
}

#[test]
fn server_that_has_always_been_full_is_not_elected() {
    let mut world = world();
    report_full(&mut world, LocalHealth::undecided());
    world.wait(60);
    world.expire();
    assert_eq!(open(&world), None);
    assert_eq!(full_servers(&world).len(), 1);
}

#[test]
fn finalizing_changes_the_redis_check_and_keeps_its_writer() {
    let mut world = World::at_level(level::FULL_SERVERS - 1);
    let mut redis = database();
    redis["spec"]["healthCheck"] = json!({"active": {"type": "Redis"}});
    world.create(gateway("g", json!([tcp("tcp", 99)])));
    world.create(redis);
    world.create(route("r", "g", json!([reference("db", 1)])));
    vote(&mut world, 1, true);
    let target = world.state.check_targets().next().expect("a target").clone();
    world.apply(Command::Finalize {
        level: level::FULL_SERVERS,
    });
    assert!(world.state.check_targets().all(|new| *new != target));
    assert_eq!(open(&world), Some((server(1), 1)));
    vote(&mut world, 1, true);
    assert_eq!(open(&world), Some((server(1), 1)));
}
