//! Tests that a client has one pin, and what may change it.

use guideway_plan::flow::FlowKey;
use guideway_plan::node::{Incarnation, NodeId, Protocol};
use guideway_plan::pin::{PinBatch, PinChange, PinKey};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{World, facts, gateway, key, replacement, udp, udp_route};
use crate::outcome::Outcome;

fn backend(name: &str, servers: &[u8]) -> Value {
    let endpoints = Vec::from_iter(
        servers
            .iter()
            .map(|last| json!({"ip": format!("10.0.0.{last}"), "port": 53})),
    );
    json!({"kind": "Backend", "metadata": {"name": name}, "spec": {"endpoints": endpoints}})
}

/// Nodes 1 and 2, and the routes `a` and `b` of one affinity group to the servers 1 to 3.
fn world(level: u32) -> World {
    let mut world = World::at_level(level);
    world.add_node("b");
    for (name, port) in [("a", 53), ("b", 54)] {
        world.create(gateway(name, json!([udp("dns", port)])));
        world.create(backend(name, &[1, 2, 3]));
        world.create(udp_route(
            name,
            name,
            json!([{"group": "guideway.dev", "kind": "Backend", "name": name}]),
        ));
        world.create(json!({
            "kind": "BackendTrafficPolicy",
            "metadata": {"name": name},
            "spec": {
                "targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "UDPRoute", "name": name}],
                "affinity": {"type": "ClientIP", "clientIP": {"group": "g"}},
            },
        }));
    }
    world
}

fn client(world: &World, route: &str) -> PinKey {
    PinKey {
        pool: world
            .state
            .pool_number(&key(Kind::UdpRoute, "default", route))
            .expect("a pool"),
        flow: FlowKey::client_ip(Protocol::Tcp, 0, [192, 0, 2, 1].into(), 32),
    }
}

fn propose(world: &mut World, node: u64, route: &str, server: u8, replaces: Option<u64>) {
    let batch = PinBatch {
        node: NodeId(node),
        incarnation: world
            .state
            .node(NodeId(node))
            .and_then(|record| record.incarnation)
            .expect("it runs"),
        sequence: world.state.pin_sequence(NodeId(node)) + 1,
        changes: vec![PinChange {
            key: client(world, route),
            endpoint: Some(([10, 0, 0, server], 53).into()),
        }],
        replaces: Vec::from_iter(replaces.map(|version| (0, version))),
    };
    assert_eq!(world.apply(Command::Pins(batch)), Outcome::Done);
}

/// The server of each hold.
fn held(world: &World, route: &str) -> Vec<String> {
    let holds = world.state.pins().holds_of(&client(world, route));
    holds.iter().map(|hold| hold.endpoint.ip().to_string()).collect()
}

#[test]
fn first_commit_wins_until_a_node_replaces_its_version() {
    let mut world = world(level::CURRENT);
    let before = world.state.pins().last_serial();
    propose(&mut world, 1, "a", 1, None);
    propose(&mut world, 2, "a", 2, None);
    propose(&mut world, 2, "a", 2, Some(before));
    assert_eq!(held(&world, "a"), ["10.0.0.1"]);
    let seen = world.state.pins().last_serial();
    propose(&mut world, 2, "a", 1, None);
    assert_eq!(held(&world, "a"), ["10.0.0.1"; 2]);
    propose(&mut world, 2, "a", 3, Some(seen));
    propose(&mut world, 1, "a", 2, Some(seen));
    assert_eq!(held(&world, "a"), ["10.0.0.3"]);
}

#[test]
fn group_keeps_one_server_until_a_route_loses_it() {
    let mut world = world(level::CURRENT);
    propose(&mut world, 1, "a", 1, None);
    propose(&mut world, 2, "b", 2, None);
    assert_eq!((held(&world, "a").len(), held(&world, "b").len()), (1, 0));
    world.apply(replacement(backend("b", &[2, 3])));
    propose(&mut world, 2, "b", 2, None);
    assert_eq!((held(&world, "a").len(), held(&world, "b").len()), (0, 1));
}

#[test]
fn endpoint_that_is_ruled_out_loses_its_pins_and_gets_none() {
    let mut world = world(level::CURRENT);
    let since = |world: &World| {
        world
            .state
            .pins()
            .eligible_since(client(world, "a").pool, ([10, 0, 0, 1], 53).into())
    };
    let first = since(&world);
    propose(&mut world, 1, "a", 1, None);
    world.apply(replacement(backend("a", &[2, 3])));
    propose(&mut world, 2, "a", 1, None);
    assert_eq!((held(&world, "a").len(), since(&world)), (0, None));
    world.apply(replacement(backend("a", &[1, 2, 3])));
    assert!(first.is_some() && since(&world) > first);
}

#[test]
fn finalizing_keeps_the_endpoint_that_new_sessions_followed() {
    let mut world = world(8);
    for (node, name) in [(1, "a"), (2, "b")] {
        let (node, incarnation, facts) = (NodeId(node), Incarnation(9), facts(name));
        world.apply(Command::NodeUp {
            node,
            incarnation,
            facts,
        });
    }
    propose(&mut world, 2, "a", 2, None);
    propose(&mut world, 1, "a", 1, None);
    assert_eq!(held(&world, "a"), ["10.0.0.2", "10.0.0.1"]);
    world.apply(Command::Finalize { level: 9 });
    assert_eq!(held(&world, "a"), ["10.0.0.2"]);
}
