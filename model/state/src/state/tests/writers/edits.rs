//! No edit makes a second writer, or deposes a good one.

use std::net::SocketAddr;

use guideway_plan::health::{LocalHealth, Probe};
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use super::{database, open, open_world, reference, release, server, step, vote};
use crate::command::{Command, SwitchoverStep};
use crate::fixture::{World, facts_at, gateway, key, namespace, object, refused, route, tcp};
use crate::outcome::Refusal;
use crate::serving::{pending_step, route_problems};
use crate::state::State;

fn named(name: &str) -> Value {
    let mut json = database();
    json["metadata"]["name"] = name.into();
    json
}

/// A Backend that prefers the last server, and its route.
fn add_reversed(world: &mut World, name: &str) {
    let mut json = named(name);
    json["spec"]["endpoints"].as_array_mut().expect("endpoints").reverse();
    world.create(json);
    world.create(route(name, "g", json!([reference(name, 1)])));
}

fn writers(world: &World) -> Vec<Option<SocketAddr>> {
    let all = world.state.single_writers();
    all.map(|(.., writer)| writer.endpoint).collect()
}

fn http_check() -> Value {
    json!({"active": {"type": "HTTP", "http": {"path": "/primary"}}})
}

fn policy(route: &str) -> Value {
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": route});
    json!({
        "kind": "BackendTrafficPolicy",
        "metadata": {"name": route, "namespace": "default"},
        "spec": {"targetRefs": [target], "healthCheck": http_check()},
    })
}

/// Reports that only one server passes the HTTP check.
fn report_primary(world: &mut World, primary: u8) {
    let targets = (world.state.check_targets()).filter(|target| matches!(target.check.probe, Probe::Http(_)));
    let result = |endpoint| LocalHealth::new(endpoint == server(primary), "status 503".to_owned());
    let changes = Vec::from_iter(targets.map(|target| (target.clone(), Some(result(target.endpoint)))));
    world.apply(Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes,
    });
}

fn reasons(world: &World, route: &str) -> Vec<String> {
    let problems = route_problems(&world.state, &key(Kind::TcpRoute, "default", route));
    problems.iter().map(|problem| problem.reason.to_string()).collect()
}

#[test]
fn backends_with_the_same_servers_have_one_writer() {
    let mut world = open_world();
    let warnings = world.state.warnings_for(&object(named("db2")), &[]);
    assert!(
        warnings.iter().any(|text| text.contains("both have one writer")),
        "{warnings:?}"
    );
    add_reversed(&mut world, "db2");
    assert_eq!(writers(&world), [Some(server(1)); 2]);

    step(&mut world, "a", SwitchoverStep::Start { to: None });
    let second = world.apply(Command::Switchover {
        backend: key(Kind::Backend, "default", "db2"),
        name: "b".to_owned(),
        step: SwitchoverStep::Start { to: None },
    });
    assert!(matches!(refused(second), Refusal::Forbidden { .. }));
    step(&mut world, "a", SwitchoverStep::Finish);
    release(&mut world, 1, 1);
    assert_eq!(writers(&world), [None; 2], "the second Backend's lease still runs");
    let (backend, second, _) = world.state.single_writers().nth(1).expect("a second Backend");
    world.apply(Command::ReleaseLeases {
        backend: backend.clone(),
        uid: second.metadata.uid.clone(),
        epoch: 1,
        nodes: vec![NodeId(1)],
    });
    assert_eq!(writers(&world), [Some(server(2)); 2]);
}

#[test]
fn another_namespace_is_warned_and_cannot_move_the_writer() {
    let mut world = open_world();
    world.create(namespace("other", json!({})));
    let mut foreign = named("db");
    foreign["metadata"]["namespace"] = "other".into();
    let warnings = world.state.warnings_for(&object(foreign.clone()), &[]);
    assert!(
        warnings.iter().any(|text| text.contains("in another namespace")),
        "{warnings:?}"
    );
    world.create(foreign);
    world.apply(Command::Switchover {
        backend: key(Kind::Backend, "other", "db"),
        name: "a".to_owned(),
        step: SwitchoverStep::Start { to: None },
    });
    assert_eq!(writers(&world), [Some(server(1)), None]);
}

#[test]
fn raising_the_level_joins_writers_that_differ() {
    let mut world = World::at_level(9);
    world.create(gateway("g", json!([tcp("tcp", 99)])));
    world.create(database());
    world.create(route("r", "g", json!([reference("db", 1)])));
    add_reversed(&mut world, "db2");
    (1..=3).for_each(|last| vote(&mut world, last, true));
    assert_eq!(writers(&world), [Some(server(1)), Some(server(3))]);
    world.apply(Command::NodeUp {
        node: NodeId(1),
        incarnation: Incarnation(1),
        facts: facts_at(10, "a"),
    });
    world.apply(Command::Finalize { level: 10 });
    assert_eq!(
        writers(&world),
        [Some(server(1)), None],
        "the younger Backend fences its writer"
    );
}

#[test]
fn leases_outlive_their_backend_and_a_snapshot() {
    let mut world = open_world();
    world.delete(Kind::Backend, "default", "db");
    add_reversed(&mut world, "db2");
    (1..=3).for_each(|last| vote(&mut world, last, true));
    let records = Vec::from_iter(world.state.snapshot_records());
    world.state = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
    let serial = world.state.orphaned_leases().next().expect("orphaned leases").1.serial;
    for (serial, expected) in [(serial - 1, None), (serial, Some(server(3)))] {
        world.apply(Command::ReleaseOrphanedLeases {
            namespace: "default".to_owned(),
            serial,
            nodes: vec![NodeId(1)],
        });
        assert_eq!(writers(&world), [expected]);
    }
    assert_eq!(world.state.orphaned_leases().count(), 0);
}

#[test]
fn first_writer_has_passed_a_check_that_came_in_the_same_edit() {
    for is_in_policy in [false, true] {
        let (mut world, mut plain, mut edited) = (World::new(), database(), database());
        plain["spec"]["singleWriter"].take();
        world.create(gateway("g", json!([tcp("tcp", 99)])));
        world.create(plain);
        world.create(route("r", "g", json!([reference("db", 1)])));
        edited["spec"]["healthCheck"] = if is_in_policy { Value::Null } else { http_check() };
        let mut commands = vec![crate::fixture::replacement(edited)];
        commands.extend(is_in_policy.then(|| world.creation(policy("r"))));
        world.apply(Command::Together(commands));
        assert_eq!(open(&world), None);
        report_primary(&mut world, 2);
        world.wait(3);
        world.expire();
        assert_eq!(open(&world), Some((server(2), 1)));
    }
}

#[test]
fn check_of_a_second_route_keeps_the_epoch() {
    for primary in [1, 2] {
        let mut world = open_world();
        world.create(gateway("h", json!([tcp("tcp", 98)])));
        world.create(route("second", "h", json!([reference("db", 1)])));
        world.create(policy("second"));
        assert_eq!(open(&world), Some((server(1), 1)));
        assert!(pending_step(&world.state, &key(Kind::TcpRoute, "default", "second")).is_some());
        report_primary(&mut world, primary);
        assert_eq!(open(&world), Some((server(1), 1)));
        let is_reported = reasons(&world, "second").contains(&"WriterFailsCheck".to_owned());
        assert_eq!(is_reported, primary == 2);
        report_primary(&mut world, 3);
        assert_eq!(
            open(&world).is_none(),
            primary == 1,
            "a check counts once the writer has passed it"
        );
    }
}
