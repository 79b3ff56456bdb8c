//! Tests tenant isolation: port and hostname ownership, ExposurePolicies and quotas.

use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use serde_json::{Value, json};

use crate::fixture::{World, backend, condition, gateway, key, namespace, refused, replacement, route, tcp, tls};
use crate::outcome::{Outcome, Refusal};
use crate::state::State;

fn world() -> World {
    let mut world = World::new();
    world.create(namespace("shop", json!({})));
    world
}

fn in_shop(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!("shop");
    object
}

/// The reason of the first listener's `Conflicted` condition, the same after a restart from a snapshot.
fn conflict(world: &World, namespace: &str, name: &str) -> String {
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    let restored = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
    assert_eq!(restored.index(), world.state.index());
    let Some(Object::Gateway(gateway)) = world.state.get(&key(Kind::Gateway, namespace, name)) else {
        panic!("no Gateway {name}");
    };
    condition(&gateway.status.listeners[0].conditions, "Conflicted")
        .reason
        .clone()
}

fn forbidden(outcome: Outcome) -> String {
    match refused(outcome) {
        Refusal::Forbidden { message, .. } => message,
        other => panic!("{other:?}"),
    }
}

fn refusal(world: &mut World, object: Value) -> String {
    let command = world.creation(object);
    forbidden(world.apply(command))
}

#[test]
fn edited_older_gateway_cannot_take_port() {
    let mut world = world();
    world.create(in_shop(gateway("old", json!([tcp("a", 81)]))));
    world.create(gateway("bank", json!([tcp("a", 80)])));
    world.replace(in_shop(gateway("old", json!([tcp("a", 80)]))));
    assert_eq!(conflict(&world, "default", "bank"), "NoConflicts");
    assert_eq!(conflict(&world, "shop", "old"), "ProtocolConflict");
    world.replace(gateway("bank", json!([tcp("a", 80), tcp("b", 82)])));
    assert_eq!(conflict(&world, "default", "bank"), "NoConflicts");
    world.delete(Kind::Gateway, "default", "bank");
    assert_eq!(conflict(&world, "shop", "old"), "NoConflicts");
}

#[test]
fn explicit_node_address_cannot_take_port() {
    let mut world = world();
    world.create(gateway("bank", json!([tcp("a", 80)])));
    for (name, address, reason) in [
        ("node", "192.0.2.1", "ProtocolConflict"),
        ("other", "192.0.2.9", "NoConflicts"),
    ] {
        let mut named = in_shop(gateway(name, json!([tcp("a", 80)])));
        named["spec"]["addresses"] = json!([{"value": address}]);
        world.create(named);
        assert_eq!(conflict(&world, "shop", name), reason);
    }
    assert_eq!(conflict(&world, "default", "bank"), "NoConflicts");
}

#[test]
fn wildcard_reserves_names_for_its_namespace() {
    let mut world = world();
    world.create(gateway("bank", json!([tls("a", 443, "*.bank.test")])));
    world.create(gateway("own", json!([tls("a", 443, "www.bank.test")])));
    world.create(in_shop(gateway("thief", json!([tls("a", 443, "pay.bank.test")]))));
    world.create(in_shop(gateway("honest", json!([tls("a", 443, "shop.test")]))));
    assert_eq!(conflict(&world, "default", "own"), "NoConflicts");
    assert_eq!(conflict(&world, "shop", "thief"), "HostnameConflict");
    assert_eq!(conflict(&world, "shop", "honest"), "NoConflicts");
}

#[test]
fn exposure_policy_checks_only_additions() {
    let mut world = world();
    world.create(in_shop(gateway("old", json!([tcp("a", 22)]))));
    let spec = json!({"ports": [443, "8000-8999"], "addresses": ["203.0.113.0/28"], "hostnames": ["*.shop.test"]});
    world.create(in_shop(
        json!({"kind": "ExposurePolicy", "metadata": {"name": "shop"}, "spec": spec}),
    ));
    world.replace(in_shop(gateway("old", json!([tcp("a", 22), tcp("b", 8000)]))));
    let at = |address: &str, listener: Value| {
        let mut object = in_shop(gateway("new", json!([listener])));
        object["spec"]["addresses"] = json!([{"value": address}]);
        object
    };
    for (object, expected) in [
        (at("203.0.113.1", tcp("a", 22)), "port 22"),
        (at("203.0.113.99", tcp("a", 443)), "address 203.0.113.99"),
        (at("203.0.113.1", tls("a", 443, "bank.test")), "bank.test"),
        (in_shop(gateway("new", json!([tcp("a", 443)]))), "without an address"),
    ] {
        let message = refusal(&mut world, object);
        assert!(message.contains(expected), "{message}");
    }
    world.create(at("203.0.113.1", tls("a", 443, "db.shop.test")));
    world.create(gateway("elsewhere", json!([tcp("a", 23)])));
}

fn quota(hard: Value) -> Value {
    json!({"kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": hard}})
}

fn endpoints(count: u16) -> Value {
    backend(
        "b",
        (1..=count)
            .map(|port| json!({"ip": "10.0.0.1", "port": port}))
            .collect(),
    )
}

fn fan_out(name: &str) -> Value {
    route(
        name,
        "edge",
        json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]),
    )
}

#[test]
fn plan_size_counts_endpoints_per_route() {
    let mut world = world();
    world.create(endpoints(100));
    world.create(fan_out("one"));
    world.create(fan_out("two"));
    world.create(quota(json!({"guideway.dev/plan-size": "300"})));
    let Some(Object::ResourceQuota(stored)) = world.state.get(&key(Kind::ResourceQuota, "default", "q")) else {
        panic!("no quota");
    };
    assert_eq!(stored.status.used["guideway.dev/plan-size"], "328");
    assert!(refusal(&mut world, fan_out("three")).contains("exceeded quota: q"));
    // Above the limit it can shrink, and grow only up to the limit.
    world.replace(endpoints(99));
    world.replace(endpoints(50));
    world.replace(endpoints(86));
    assert!(forbidden(world.apply(replacement(endpoints(87)))).contains("guideway.dev/plan-size=2,"));
}

#[test]
fn quota_raises_default_byte_limit() {
    let mut world = world();
    let text = "x".repeat(1_000_000);
    let map =
        |number: u32| json!({"kind": "ConfigMap", "metadata": {"name": format!("m{number}")}, "data": {"a": text}});
    for number in 0..67 {
        world.create(map(number));
    }
    assert!(refusal(&mut world, map(67)).contains("the default limit of a namespace"));
    world.create(in_shop(map(67)));
    world.create(json!({"kind": "Drain", "metadata": {"name": "d"}, "spec": {"target": {"endpoint": {"ip": "10.0.0.1", "port": 1}}, "force": true}}));
    world.create(quota(json!({"guideway.dev/bytes": "100Mi"})));
    world.create(map(67));
}
