//! One namespace cannot fill a node's reports, or what the state keeps of them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::diagnosis::{Cause, Finding, Subject};
use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::ListenerName;
use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::naming::Answer;
use crate::state::State;

const NODE: NodeId = NodeId(1);
const INCARNATION: Incarnation = Incarnation(1);

/// The namespace `default`, which sorts first, and `shop`, each with a checked route to these endpoints.
fn world(greedy: Value, shop: Value) -> World {
    let mut world = World::new();
    world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
    for (namespace, port, endpoints) in [("default", 1, greedy), ("shop", 2, shop)] {
        let mut checked = backend("b", endpoints);
        checked["spec"]["healthCheck"] = json!({"active": {}});
        let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
        for mut object in [gateway("g", json!([tcp("a", port)])), checked, route("r", "g", refs)] {
            object["metadata"]["namespace"] = json!(namespace);
            world.create(object);
        }
    }
    world
}

fn endpoints(ip: &str, count: u16) -> Value {
    (1..=count).map(|port| json!({"ip": ip, "port": port})).collect()
}

#[test]
fn first_health_report_has_every_namespace() {
    let world = world(endpoints("10.0.0.1", 600), endpoints("10.0.0.2", 1));
    let down = world
        .state
        .check_targets()
        .map(|watched| (watched.clone(), LocalHealth::new(false, String::new())));
    let report = world.state.health_report(NODE, INCARNATION, &down.collect(), |_| false);
    assert_eq!(report.len(), State::HEALTH_CHANGES);
    assert!(
        report
            .iter()
            .any(|(watched, _)| world.state.namespace_of_target(watched) == "shop")
    );
}

#[test]
fn finding_displaces_one_of_the_namespace_with_the_most() {
    let mut world = world(endpoints("10.0.0.1", 1), endpoints("10.0.0.2", 1));
    let found_in = |namespace: &str, number: usize| {
        let listener = ListenerName::of(&key(Kind::Gateway, namespace, "g"), &format!("l{number}"));
        let (cause, route) = (Cause::NoRoute, String::new());
        let finding = Finding {
            cause,
            seen: 3,
            of: 3,
            seconds: 10,
            endpoint: None,
            detail: None,
        };
        (Subject { listener, route }, vec![finding])
    };
    let mut found: BTreeMap<_, _> = (0..State::FINDINGS_KEPT)
        .map(|number| found_in("default", number))
        .collect();
    let mut report = |found: &BTreeMap<_, _>| {
        for findings in world
            .state
            .findings_report(NODE, INCARNATION, found)
            .chunks(State::FINDINGS_AT_ONCE)
        {
            let (node, incarnation, findings) = (NODE, INCARNATION, findings.to_vec());
            world.apply(Command::ReportFindings {
                node,
                incarnation,
                findings,
            });
        }
    };
    report(&found);
    found.extend([found_in("shop", 0)]);
    report(&found);
    let kept = &world.state.node(NODE).expect("a node").findings;
    assert!(kept.contains_key(&found_in("shop", 0).0));
    assert_eq!(kept.len(), State::FINDINGS_KEPT);
    assert_eq!(world.state.findings_report(NODE, INCARNATION, &found), []);
}

#[test]
fn names_take_turns_and_stay_within_the_plan_size() {
    let names = (0..200).map(|number| json!({"hostname": format!("a{number:03}.test"), "port": 80}));
    let mut world = world(names.collect(), json!([{"hostname": "shop.test", "port": 80}]));
    let quota = json!({"hard": {"guideway.dev/plan-size": "300"}});
    world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "default"}, "spec": quota}));
    let answer = Answer {
        found: [1, 2].map(|last| IpAddr::from([10, 0, 0, last])).into(),
        ..Answer::default()
    };
    let answers = world
        .state
        .hostnames()
        .map(|name| (name.to_owned(), answer.clone()))
        .collect();
    for _ in 0..2 {
        let (node, incarnation) = (NODE, INCARNATION);
        let changes = world.state.names_report(node, incarnation, &answers);
        world.apply(Command::ReportNames {
            node,
            incarnation,
            changes,
        });
        assert!(world.state.resolved("shop.test").is_some());
    }
    assert!(world.state.names_report(NODE, INCARNATION, &answers).is_empty());
    assert!(world.state.resolved("a149.test").is_some() && world.state.resolved("a150.test").is_none());
    let (_, problem) = world.state.name_problems("a150.test").next().expect("a problem");
    assert!(problem.contains("guideway.dev/plan-size"), "{problem}");
}
