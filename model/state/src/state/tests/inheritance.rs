//! Policies add up from level 11 on, and one target has each setting once.

use guideway_resources::kind::Kind;
use guideway_resources::level;
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, listener_set, refused, replacement, route, tcp};
use crate::outcome::Refusal;
use crate::problems::{self, Severity};
use crate::serving::settings_of;

/// A policy for `KIND`, or `KIND/SECTION`; every target is named `db`.
fn policy(name: &str, target: &str, mut spec: Value) -> Value {
    let (kind, section) = target
        .split_once('/')
        .map_or((target, None), |(kind, section)| (kind, Some(section)));
    let group = if kind == "Backend" {
        "guideway.dev"
    } else {
        "gateway.networking.k8s.io"
    };
    spec["targetRefs"] = json!([{"group": group, "kind": kind, "name": "db", "sectionName": section}]);
    let own = if ["Gateway", "ListenerSet"].contains(&kind) {
        "ClientTrafficPolicy"
    } else {
        "BackendTrafficPolicy"
    };
    json!({"kind": own, "metadata": {"name": name}, "spec": spec})
}

fn acl() -> Value {
    json!({"authorization": {"defaultAction": "Deny"}})
}

fn limit() -> Value {
    json!({"connection": {"connectionLimit": {"value": 5}}})
}

fn service(level: u32) -> World {
    let mut world = World::at_level(level);
    let mut db = gateway("db", json!([tcp("sql", 5432)]));
    db["spec"]["allowedListeners"] = json!({"namespaces": {"from": "Same"}});
    world.create(db);
    world.create(backend("db", json!([{"ip": "10.0.0.1", "port": 1}])));
    world.create(route(
        "db",
        "db",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "db"}]),
    ));
    world
}

/// Each setting in force for the object, as `SETTING=POLICY`.
fn in_force(world: &World, kind: Kind) -> Vec<String> {
    let settings = settings_of(&world.state, &key(kind, "default", "db"))
        .into_values()
        .flatten();
    settings
        .filter_map(|(name, sources)| Some(format!("{name}={}", sources.in_force?.name)))
        .collect()
}

#[test]
fn a_setting_comes_from_the_most_specific_policy_that_sets_it() {
    let mut world = service(level::CURRENT);
    world.create(listener_set("db", "db", json!([tcp("more", 5433)])));
    world.create(policy("acl", "Gateway", acl()));
    world.create(policy("limit", "Gateway", limit()));
    world.create(policy("set", "ListenerSet", limit()));
    world.create(policy("own-acl", "Gateway/sql", acl()));
    let limit = "connection.connectionLimit.value";
    assert_eq!(
        in_force(&world, Kind::Gateway),
        ["authorization=own-acl", &format!("{limit}=limit")]
    );
    assert_eq!(
        in_force(&world, Kind::ListenerSet),
        ["authorization=acl", &format!("{limit}=set")]
    );
    world.replace(policy("own-acl", "Gateway/sql", json!({"inherit": false})));
    assert_eq!(in_force(&world, Kind::Gateway), [""; 0]);
}

#[test]
fn a_second_value_for_one_target_is_refused_but_a_setting_can_move() {
    let mut world = service(level::CURRENT);
    world.create(policy("first", "Gateway", acl()));
    let second = world.creation(policy("second", "Gateway", acl()));
    let Refusal::Invalid { causes, .. } = refused(world.apply(second.clone())) else {
        panic!("it is invalid");
    };
    assert_eq!(causes[0].field, "spec.authorization");
    assert!(
        causes[0].message.contains("ClientTrafficPolicy default/first"),
        "{causes:?}"
    );
    assert_eq!(in_force(&world, Kind::Gateway), ["authorization=first"]);

    world.apply(Command::Together(vec![
        second,
        replacement(policy("first", "Gateway", json!({}))),
    ]));
    assert_eq!(in_force(&world, Kind::Gateway), ["authorization=second"]);
}

#[test]
fn a_conflict_that_was_not_refused_is_an_error() {
    let mut world = service(level::INHERITANCE - 1);
    world.create(policy("older", "Gateway", acl()));
    world.create(policy("limit", "Gateway", limit()));
    world.create(policy("newer", "Gateway", acl()));
    world.apply(Command::Finalize { level: level::CURRENT });
    assert_eq!(
        in_force(&world, Kind::Gateway),
        ["authorization=older", "connection.connectionLimit.value=limit"]
    );
    let found = problems::list(&world.state, world.state.time());
    let conflicts = found.iter().filter(|entry| entry.reason == "Conflicted");
    assert_eq!(
        Vec::from_iter(conflicts.map(|entry| (&*entry.name, entry.severity))),
        [("newer", Severity::Error)]
    );
}
