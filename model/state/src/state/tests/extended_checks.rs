//! Tests the replicated parts of level 8's health checks and endpoint discovery, each also through a snapshot.

use std::collections::BTreeMap;

use guideway_maglev::Target;
use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use super::oracle::{check_same, restored};
use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::naming::Answer;
use crate::outcome::Outcome;

/// Route `r` leads to Backend `b`; nodes 1, 2 and 3 are live.
fn world(backend: Value) -> World {
    let mut world = World::new();
    world.add_node("b");
    world.add_node("c");
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(backend);
    world.create(route(
        "r",
        "g",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]),
    ));
    world
}

fn checked(count: u16, check: Value) -> Value {
    let mut json = backend(
        "b",
        (1..=count)
            .map(|port| json!({"ip": "10.0.0.1", "port": port}))
            .collect(),
    );
    json["spec"]["healthCheck"] = check;
    json
}

/// Each endpoint's port and percentage of new sessions. Also checks that a snapshot restores the same state.
fn shares(world: &World) -> Vec<(u16, u64)> {
    check_same(&world.state, &restored(&world.state));
    let wanted = world
        .state
        .pools
        .get(&key(Kind::TcpRoute, "default", "r"))
        .expect("a pool")
        .wanted();
    let total: u128 = wanted.iter().map(|weighted| u128::from(weighted.weight)).sum();
    let shares = wanted.iter().filter_map(|weighted| match weighted.target {
        Target::Endpoint(address) => {
            let percent = (u128::from(weighted.weight) * 100 + total / 2) / total;
            Some((address.port(), u64::try_from(percent).expect("at most 100")))
        }
        Target::Reject(_) => None,
    });
    shares.collect()
}

fn vote_up(world: &mut World, node: u64, port: u16, weight_percent: Option<u16>) {
    let watched = world
        .state
        .check_targets()
        .find(|watched| watched.endpoint.port() == port)
        .cloned();
    let opinion = LocalHealth {
        weight_percent,
        ..LocalHealth::new(true, String::new())
    };
    let votes = BTreeMap::from([(watched.expect("a target"), opinion)]);
    let (node, incarnation) = (NodeId(node), Incarnation(1));
    let changes = world.state.health_report(node, incarnation, &votes, |_| false);
    assert_eq!(
        world.apply(Command::ReportHealth {
            node,
            incarnation,
            changes
        }),
        Outcome::Done
    );
    assert_eq!(world.state.health_report(node, incarnation, &votes, |_| false), []);
}

#[test]
fn a_new_endpoint_starts_down_and_an_edit_keeps_others_up() {
    let check = |interval: &str| json!({"active": {"initialState": "Down", "interval": interval}, "panicThreshold": 0});
    let mut world = world(checked(1, check("1s")));
    vote_up(&mut world, 1, 1, None);
    assert_eq!(shares(&world), []);
    vote_up(&mut world, 2, 1, None);
    assert_eq!(shares(&world), [(1, 100)]);
    world.replace(checked(2, check("2s")));
    assert_eq!(shares(&world), [(1, 100)]);
}

#[test]
fn the_agent_weight_is_the_median_and_table_changes_are_rate_limited() {
    let mut world = world(checked(2, json!({"agent": {"port": 9}})));
    vote_up(&mut world, 1, 1, Some(900));
    assert_eq!(shares(&world), [(1, 50), (2, 50)]);
    vote_up(&mut world, 2, 1, Some(300));
    assert_eq!(shares(&world), [(1, 75), (2, 25)]);
    for percent in [400, 300, 400, 300, 900] {
        vote_up(&mut world, 2, 1, Some(percent));
        vote_up(&mut world, 3, 1, Some(percent));
    }
    assert_eq!(shares(&world), [(1, 75), (2, 25)]);
    world.wait(60);
    world.expire();
    assert_eq!(shares(&world), [(1, 90), (2, 10)]);
    vote_up(&mut world, 1, 1, Some(0));
    vote_up(&mut world, 2, 1, Some(0));
    assert_eq!(shares(&world), [(2, 100)]);
}

#[test]
fn srv_groups_have_weights_and_leave_by_unanimous_vote() {
    let mut world = world(backend("b", json!([{"srv": {"name": "DB.test"}}])));
    let ip = [10, 0, 0, 1].into();
    let report = |world: &mut World, node: u64, group: &str, is_found: bool| {
        let mut answer = Answer::default();
        if is_found {
            &mut answer.found
        } else {
            &mut answer.missed
        }
        .insert(ip);
        let answers = BTreeMap::from([(format!("srv:db.test/{group}"), answer)]);
        let (node, incarnation) = (NodeId(node), Incarnation(1));
        let changes = world.state.names_report(node, incarnation, &answers);
        assert_eq!(
            world.apply(Command::ReportNames {
                node,
                incarnation,
                changes
            }),
            Outcome::Done
        );
        assert_eq!(world.state.names_report(node, incarnation, &answers), []);
    };
    for group in ["9/1/30", "9/2/10", "10/3/0"] {
        report(&mut world, 1, group, true);
    }
    assert_eq!(shares(&world), [(1, 75), (2, 25)]);
    for node in 1..=3 {
        assert_eq!(shares(&world).len(), 2);
        report(&mut world, node, "9/1/30", false);
    }
    assert_eq!(shares(&world), [(2, 100)]);
    world.replace(backend(
        "b",
        json!([{"srv": {"name": "db.test", "priority": "Ignore"}}]),
    ));
    assert_eq!(shares(&world), [(2, 91), (3, 9)]);
    world.delete(Kind::Backend, "default", "b");
    assert!(world.state.names.resolved().is_empty() && world.state.names.records().is_empty());
}

#[test]
fn external_names_are_resolved_from_level_8() {
    let mut world = World::at_level(7);
    let spec = json!({"type": "ExternalName", "externalName": "db.test", "ports": [{"port": 1}]});
    world.create(json!({"kind": "Service", "metadata": {"name": "s"}, "spec": spec}));
    assert_eq!(world.state.hostnames().count(), 0);
    world.apply(Command::Finalize { level: 8 });
    assert_eq!(world.state.hostnames().collect::<Vec<_>>(), ["db.test"]);
}
