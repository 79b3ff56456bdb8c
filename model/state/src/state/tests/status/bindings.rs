//! Tests the `Programmed` condition against bind reports.

use guideway_plan::node::{BindResult, Incarnation, NodeId};
use guideway_resources::kind::Kind;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, busy, condition, facts, gateway, route, socket, socket_at, summary, tcp};
use crate::outcome::{Outcome, Refusal};

fn programmed(world: &World) -> (String, String) {
    let gateway = world.gateway("g");
    let condition = condition(&gateway.status.conditions, "Programmed").clone();
    (summary(std::slice::from_ref(&condition)).remove(0), condition.message)
}

fn down(world: &mut World, node: u64, incarnation: u64) -> Outcome {
    world.apply(Command::NodeDown {
        node: NodeId(node),
        incarnation: Incarnation(incarnation),
    })
}

#[test]
fn every_live_node_must_have_bound() {
    let mut world = World::new();
    let b = world.add_node("b");
    world.apply(Command::JoinNode {
        node: facts("never-started"),
    });
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let (pending, message) = programmed(&world);
    assert_eq!(pending, "Programmed=False/Pending");
    assert!(message.contains("\"a\"") && message.contains("\"b\"") && !message.contains("never-started"));

    world.report(1, socket(5432), Some(BindResult::Bound));
    let (pending, message) = programmed(&world);
    assert_eq!(pending, "Programmed=False/Pending");
    assert!(!message.contains("\"a\"") && message.contains("\"b\""));

    world.report(b, socket(5432), Some(busy("192.0.2.2:5432")));
    let (failed, message) = programmed(&world);
    assert_eq!(failed, "Programmed=False/AddressNotUsable");
    for part in ["\"pg\"", "\"b\"", "192.0.2.2:5432", "EADDRINUSE", "98"] {
        assert!(message.contains(part), "{part} is not in {message}");
    }
    let listener = world.listener("g", "pg");
    assert_eq!(
        summary(&listener.conditions)[..2],
        ["Accepted=True/Accepted", "Programmed=False/Invalid"]
    );

    world.report(b, socket(5432), Some(BindResult::Bound));
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");
    assert_eq!(world.gateway("g").status.addresses.len(), 1);
}

#[test]
fn dead_node_does_not_block_programmed() {
    let mut world = World::new();
    let b = world.add_node("b");
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.report(1, socket(5432), Some(BindResult::Bound));
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
    assert_eq!(
        down(&mut world, b, 99),
        Outcome::Refused(Refusal::StaleIncarnation(NodeId(b)))
    );
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
    assert_eq!(down(&mut world, b, 1), Outcome::Done);
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");

    // The same incarnation returns, and keeps its bind results.
    world.report(b, socket(5432), Some(BindResult::Bound));
    world.node_up(b, 1, "b");
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");
    // A new incarnation has no bind results.
    world.node_up(b, 2, "b");
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(b) }), Outcome::Done);
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");
}

#[test]
fn programmed_needs_a_live_node() {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.report(1, socket(5432), Some(BindResult::Bound));
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");
    down(&mut world, 1, 1);
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
    assert!(world.gateway("g").status.addresses.is_empty());
}

#[test]
fn every_address_must_be_bound() {
    let mut world = World::new();
    let mut json = gateway("g", json!([tcp("pg", 5432)]));
    json["spec"]["addresses"] = json!([{"value": "10.0.0.1"}, {"value": "10.0.0.2"}]);
    world.create(json);
    world.report(1, socket_at("10.0.0.1", 5432), Some(BindResult::Bound));
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
    let addresses = world.gateway("g").status.addresses.clone();
    assert_eq!(addresses.len(), 1);
    assert_eq!(addresses[0].value, "10.0.0.1");
    world.report(1, socket_at("10.0.0.2", 5432), Some(BindResult::Bound));
    assert_eq!(programmed(&world).0, "Programmed=True/Programmed");
    assert_eq!(world.gateway("g").status.addresses.len(), 2);
}

#[test]
fn reports_for_unclaimed_sockets_are_dropped() {
    let mut world = World::new();
    let binds = |world: &World| world.state.node(NodeId(1)).expect("a member").binds.len();
    world.report(1, socket(5432), Some(BindResult::Bound));
    assert_eq!(binds(&world), 0);
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.report(1, socket(5432), Some(BindResult::Bound));
    assert_eq!(binds(&world), 1);
    world.delete(Kind::Gateway, "default", "g");
    assert_eq!(binds(&world), 0);

    let actual = [(socket(5432), BindResult::Bound)].into_iter().collect();
    assert!(world.state.bind_report(NodeId(1), &actual).is_empty());
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let report = world.state.bind_report(NodeId(1), &actual);
    assert_eq!(report, [(socket(5432), Some(BindResult::Bound))]);
    world.report(1, socket(5432), Some(BindResult::Bound));
    assert!(world.state.bind_report(NodeId(1), &actual).is_empty());
    let failed = busy("192.0.2.1:5432");
    let other = [(socket(5432), failed.clone())].into_iter().collect();
    assert_eq!(
        world.state.bind_report(NodeId(1), &other),
        [(socket(5432), Some(failed))]
    );
    let nothing = Default::default();
    assert_eq!(world.state.bind_report(NodeId(1), &nothing), [(socket(5432), None)]);
}

#[test]
fn stale_incarnation_report_is_refused() {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let stale = Command::ReportBinds {
        node: NodeId(1),
        incarnation: Incarnation(2),
        binds: vec![(socket(5432), Some(BindResult::Bound))],
    };
    assert_eq!(
        world.apply(stale),
        Outcome::Refused(Refusal::StaleIncarnation(NodeId(1)))
    );
    assert_eq!(programmed(&world).0, "Programmed=False/Pending");
}

#[test]
fn some_live_node_must_have_the_address() {
    let mut world = World::new();
    let b = world.add_node("b");
    let mut json = gateway("g", json!([tcp("pg", 5432)]));
    json["spec"]["addresses"] = json!([{"value": "192.0.2.100"}]);
    world.create(json);
    world.create(route("r", "g", json!([])));
    let lacks = |world: &mut World, node, addresses: &[[u8; 4]]| {
        let outcome = world.apply(Command::ReportNonlocal {
            node: NodeId(node),
            incarnation: Incarnation(1),
            addresses: addresses.iter().map(|address| (*address).into()).collect(),
        });
        assert_eq!(outcome, Outcome::Done);
    };
    let is_usable = |world: &World| {
        let healthy = [
            world.gateway("g").status.conditions.clone(),
            world.parent("r").conditions,
        ]
        .map(|conditions| condition(&conditions, "guideway.dev/Healthy").reason != "AddressNotUsable");
        let usable = programmed(world).0 == "Programmed=True/Programmed";
        assert_eq!(healthy, [usable; 2]);
        usable
    };
    for node in [1, b] {
        world.report(node, socket_at("192.0.2.100", 5432), Some(BindResult::Bound));
    }
    lacks(&mut world, 1, &[[192, 0, 2, 100]]);
    assert!(is_usable(&world), "one node is enough, as with keepalived");

    down(&mut world, b, 1);
    assert!(!is_usable(&world));
    let (summary, message) = programmed(&world);
    assert_eq!(summary, "Programmed=False/AddressNotUsable");
    assert!(
        message.starts_with("no live node has the address 192.0.2.100;"),
        "{message}"
    );

    lacks(&mut world, 1, &[]);
    assert!(is_usable(&world));
}
