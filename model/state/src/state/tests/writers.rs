//! The writer of a Backend with `singleWriter`: epochs, leases and switchovers.

mod edits;
mod full;
mod votes;

use std::net::SocketAddr;

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::kind::Kind;
use guideway_resources::resource::{SwitchoverStatus, WriterPhase, WriterStatus};
use serde_json::{Value, json};

use crate::command::{Command, SwitchoverStep};
use crate::fixture::{World, backend, gateway, key, object, refused, route, stored, tcp, udp, udp_route};
use crate::outcome::{Outcome, Refusal};

fn server(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 80))
}

fn reference(name: &str, weight: u32) -> Value {
    json!({"group": "guideway.dev", "kind": "Backend", "name": name, "weight": weight})
}

fn database() -> Value {
    let mut json = backend(
        "db",
        json!([1, 2, 3].map(|last| json!({"ip": server(last).ip(), "port": 80}))),
    );
    json["spec"]["healthCheck"] = json!({"active": {"type": "TCP"}});
    json["spec"]["singleWriter"] = json!({});
    json
}

/// No endpoint has passed its check yet.
fn world() -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("tcp", 99), udp("udp", 53)])));
    world.create(database());
    world.create(route("r", "g", json!([reference("db", 1)])));
    world
}

/// All endpoints are up, and the first is the writer.
fn open_world() -> World {
    let mut world = world();
    (1..=3).for_each(|last| vote(&mut world, last, true));
    assert_eq!(open(&world), Some((server(1), 1)));
    world
}

fn vote(world: &mut World, last: u8, up: bool) {
    let targets = world
        .state
        .check_targets()
        .filter(|target| target.endpoint == server(last));
    let changes = targets.map(|target| (target.clone(), Some(LocalHealth::new(up, String::new()))));
    let command = Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes: changes.collect(),
    };
    assert_eq!(world.apply_in_same_second(command), Outcome::Done);
}

fn writer(world: &World) -> WriterStatus {
    world.state.single_writers().next().expect("a Backend").2.clone()
}

fn open(world: &World) -> Option<(SocketAddr, u64)> {
    let writer = writer(world);
    writer.endpoint.map(|endpoint| (endpoint, writer.epoch))
}

fn release(world: &mut World, epoch: u64, node: u64) {
    let (key, backend, _) = world.state.single_writers().next().expect("a Backend");
    let command = Command::ReleaseLeases {
        backend: key.clone(),
        uid: backend.metadata.uid.clone(),
        epoch,
        nodes: vec![NodeId(node)],
    };
    assert_eq!(world.apply_in_same_second(command), Outcome::Done);
}

fn step(world: &mut World, name: &str, step: SwitchoverStep) -> Outcome {
    world.apply_in_same_second(Command::Switchover {
        backend: key(Kind::Backend, "default", "db"),
        name: name.to_owned(),
        step,
    })
}

fn expire_switchover(world: &mut World, seen: SwitchoverStatus) {
    let backend = key(Kind::Backend, "default", "db");
    world.apply_in_same_second(Command::ExpireSwitchover { backend, seen });
}

#[test]
fn first_epoch_waits_briefly_for_the_first_endpoint() {
    let mut world = world();
    assert_eq!(open(&world), None, "nothing has passed its check");
    vote(&mut world, 2, true);
    assert_eq!(open(&world), None);
    let mut late = world.clone();
    vote(&mut world, 1, true);
    assert_eq!(open(&world), Some((server(1), 1)));
    late.wait(3);
    late.expire();
    assert_eq!(open(&late), Some((server(2), 1)));
}

#[test]
fn next_epoch_waits_for_every_lease_and_never_fails_back() {
    let mut world = open_world();
    let second = world.add_node("b");
    world.apply(Command::RemoveNode { node: NodeId(second) });
    assert_eq!(
        open(&world),
        Some((server(1), 1)),
        "members come and go within an epoch"
    );
    vote(&mut world, 1, false);
    assert_eq!(writer(&world).phase, WriterPhase::Fencing);
    release(&mut world, 1, 1);
    release(&mut world, 0, second);
    assert_eq!(open(&world), None, "a removed member may still hold a lease");
    release(&mut world, 1, second);
    assert_eq!(open(&world), Some((server(2), 2)));
    vote(&mut world, 1, true);
    release(&mut world, 2, 1);
    assert_eq!(
        (open(&world), writer(&world).lease_holders),
        (Some((server(2), 2)), vec![1])
    );
}

#[test]
fn voters_begin_down_in_any_order_of_creation() {
    let mut elected = database();
    for endpoint in elected["spec"]["endpoints"].as_array_mut().expect("endpoints") {
        endpoint["quorum"] =
            json!({"backend": if endpoint["ip"] == "10.0.0.2" { "votes" } else { "others" }, "minUp": 1});
    }
    let voters = |name: &str, last: u8| {
        let mut voters = backend(name, json!([{"ip": "10.0.0.7", "port": 80}]));
        voters["spec"]["healthCheck"] = json!({"active": {"initialState": "Down", "overrides": {"port": last}}});
        voters
    };
    let references = json!([reference("db", 1), reference("votes", 0), reference("others", 0)]);
    let mut objects = [
        route("r", "g", references),
        elected,
        voters("votes", 7),
        voters("others", 8),
    ];
    for _ in 0..objects.len() {
        let mut world = World::new();
        world.create(gateway("g", json!([tcp("tcp", 99)])));
        objects.iter().for_each(|json| drop(world.create(json.clone())));
        (1..=3).for_each(|last| vote(&mut world, last, true));
        assert_eq!((open(&world), writer(&world).epoch), (None, 0));
        vote(&mut world, 7, true);
        assert_eq!(open(&world), Some((server(1), 1)));
        objects.rotate_left(1);
    }
}

#[test]
fn there_is_no_panic_mode() {
    let mut world = open_world();
    world.wait(60);
    (1..=3).for_each(|last| vote(&mut world, last, false));
    release(&mut world, 1, 1);
    assert_eq!((writer(&world).phase, open(&world)), (WriterPhase::Vacant, None));
    vote(&mut world, 3, true);
    assert_eq!(open(&world), Some((server(3), 2)));
}

#[test]
fn switchover_opens_the_wanted_endpoint() {
    for (to, expected) in [(None, 2), (Some(server(3)), 3)] {
        let mut world = open_world();
        stored(step(&mut world, "a", SwitchoverStep::Start { to }));
        assert_eq!(open(&world), Some((server(1), 1)));
        let second = step(&mut world, "b", SwitchoverStep::Start { to });
        assert!(matches!(refused(second), Refusal::Forbidden { .. }));
        step(&mut world, "a", SwitchoverStep::Fence);
        release(&mut world, 1, 1);
        assert_eq!(writer(&world).phase, WriterPhase::Vacant);
        step(&mut world, "a", SwitchoverStep::Finish);
        assert_eq!(
            (open(&world), writer(&world).switchover),
            (Some((server(expected), 2)), None)
        );
    }
}

#[test]
fn abandoned_switchover_returns_to_the_previous_writer() {
    for is_cancelled in [true, false] {
        let mut world = open_world();
        step(&mut world, "a", SwitchoverStep::Start { to: None });
        step(&mut world, "a", SwitchoverStep::Fence);
        release(&mut world, 1, 1);
        if is_cancelled {
            step(&mut world, "a", SwitchoverStep::Cancel);
        } else {
            let seen = writer(&world).switchover.expect("a switchover");
            expire_switchover(&mut world, seen);
        }
        assert_eq!(open(&world), Some((server(1), 2)));
        let late = step(&mut world, "a", SwitchoverStep::Finish);
        assert!(matches!(refused(late), Refusal::Forbidden { .. }));
    }
}

#[test]
fn only_silence_ends_a_switchover() {
    let mut world = open_world();
    step(&mut world, "a", SwitchoverStep::Start { to: None });
    step(&mut world, "a", SwitchoverStep::Fence);
    release(&mut world, 1, 1);
    let seen = writer(&world).switchover.expect("a switchover");
    stored(step(&mut world, "a", SwitchoverStep::Fence));
    expire_switchover(&mut world, seen);
    assert_eq!(open(&world), None, "a step came after the leader had looked");
    world.wait(3_600);
    world.expire();
    assert_eq!(open(&world), None, "the clock has jumped");
    stored(step(&mut world, "a", SwitchoverStep::Finish));
    assert_eq!(open(&world), Some((server(2), 2)));
}

#[test]
fn switchover_to_an_unknown_endpoint_is_invalid() {
    let outcome = step(&mut open_world(), "a", SwitchoverStep::Start { to: Some(server(9)) });
    assert!(matches!(refused(outcome), Refusal::Invalid { .. }));
}

#[test]
fn an_edit_keeps_the_epoch() {
    let mut world = open_world();
    let mut edited = database();
    edited["spec"]["singleWriter"]["leaseDuration"] = json!("1s");
    world.replace(edited);
    assert_eq!(open(&world), Some((server(1), 1)));
    assert_eq!(
        writer(&world).longest_lease_milliseconds,
        3_000,
        "earlier leases still run"
    );
}

#[test]
fn routes_that_a_lease_cannot_cover_are_not_resolved() {
    let mut world = open_world();
    world.create(backend("other", json!([{"ip": "10.0.0.9", "port": 80}])));
    world.create(udp_route("u", "g", json!([reference("db", 1)])));
    world.replace(route("r", "g", json!([reference("db", 1), reference("other", 1)])));
    for (route, rule) in [("u", "only TCP"), ("r", "cannot share")] {
        let conditions = world.parent(route).conditions;
        assert!(
            conditions.iter().any(|found| found.message.contains(rule)),
            "{conditions:?}"
        );
    }
}

#[test]
fn swapping_primary_and_standby_warns() {
    let with_standby = |standby: u8, settings: &Value| {
        let endpoints = [1, 2].map(|last| json!({"ip": server(last).ip(), "port": 80, "backup": last == standby}));
        let mut json = backend("db", json!(endpoints));
        json["spec"]
            .as_object_mut()
            .expect("a spec")
            .extend(settings.as_object().cloned().expect("fields"));
        json
    };
    for (settings, expected) in [
        (json!({}), Some("its sessions stay on it")),
        (json!({"singleWriter": {}}), Some("guideway switchover backend/db")),
        (
            json!({"standby": {"failback": "Close"}, "healthCheck": {"active": {"type": "TCP"}}}),
            None,
        ),
    ] {
        let mut world = World::new();
        world.create(with_standby(2, &settings));
        let warnings = |standby: u8| world.state.warnings_for(&object(with_standby(standby, &settings)), &[]);
        assert_eq!(warnings(2), [""; 0]);
        let found = warnings(1).pop();
        assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
        assert!(
            found
                .zip(expected)
                .is_none_or(|(found, expected)| found.contains(expected))
        );
    }
}
