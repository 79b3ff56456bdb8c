//! Rebalances: admission, reports and steering.

use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use guideway_resources::resource::{RebalanceEndpoint, RebalancePhase, RebalanceStatus};
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, refused, route, tcp};
use crate::history::is_recorded;
use crate::outcome::{Outcome, Refusal};
use crate::state::{Happening, RebalanceEvent};

fn rebalance(name: &str, route: &str) -> Value {
    let spec = json!({"targetRef": {"kind": "TCPRoute", "name": route}});
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Rebalance", "metadata": {"name": name}, "spec": spec})
}

/// The route `r` rejects half of its connections, and has two endpoints for the rest. The Rebalance `a` is pending.
fn world() -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let endpoints = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80}]);
    world.create(backend("b", endpoints));
    let refs = ["b", "missing"].map(|name| json!({"group": "guideway.dev", "kind": "Backend", "name": name}));
    world.create(route("r", "g", json!(refs)));
    assert!(!is_recorded(&world.create(rebalance("a", "r"))));
    world
}

/// A report that steers to the second endpoint.
fn report(world: &World, phase: RebalancePhase) -> Command {
    let key = key(Kind::Rebalance, "default", "a");
    let endpoint = RebalanceEndpoint {
        address: ([10, 0, 0, 2], 80).into(),
        before: 0,
        current: 0,
        target: 5,
        after: 5,
        steering_weight: 5,
    };
    Command::ReportRebalance {
        expected: world
            .state
            .get(&key)
            .map(Object::meta)
            .expect("stored")
            .resource_version,
        key,
        status: Box::new(RebalanceStatus {
            phase,
            reason: "Closing".to_owned(),
            endpoints: vec![endpoint],
            ..RebalanceStatus::default()
        }),
    }
}

/// The active shares of the two endpoints and of the rejected backendRef, in 512ths.
fn shares(world: &World) -> Vec<u64> {
    let pool = world.state.pool(&key(Kind::TcpRoute, "default", "r")).expect("a pool");
    let total: u64 = pool.active.iter().map(|weighted| weighted.weight).sum();
    let shares = pool.active.iter().map(|weighted| weighted.weight * 512 / total);
    shares.collect()
}

fn events(world: &World) -> Vec<RebalanceEvent> {
    let events = world.state.events().filter_map(|event| match event.what {
        Happening::Rebalance(event, _) => Some(event),
        _ => None,
    });
    events.collect()
}

#[test]
fn admission_needs_an_idle_route_and_room() {
    let mut world = world();
    for name in ["s", "t", "u", "v"] {
        world.create(route(name, "g", json!([{"name": "s", "port": 80}])));
    }
    for name in ["s", "t", "u"] {
        world.create(rebalance(name, name));
    }
    for (route, expected) in [
        ("typo", "spec.targetRef: there is no TCPRoute default/typo"),
        ("r", "Rebalance default/a is already running"),
        ("v", "at most 4 Rebalances may run in a namespace"),
    ] {
        let command = world.creation(rebalance("b", route));
        let message = refused(world.apply(command)).to_string();
        assert!(message.contains(expected), "{message}");
    }
    world.apply(report(&world, RebalancePhase::Balanced));
    world.create(rebalance("b", "r"));
}

#[test]
fn steering_lasts_until_the_end() {
    let mut world = world();
    let first = report(&world, RebalancePhase::Running);
    assert_eq!(world.apply(first.clone()), Outcome::Done);
    assert_eq!(shares(&world), [1, 255, 256]);
    assert!(matches!(refused(world.apply(first)), Refusal::Conflict { .. }));
    let pool = world.state.rebalanced_pool(&key(Kind::TcpRoute, "default", "r"));
    let weights = pool.expect("a pool").weights;
    assert_eq!(weights[0].1, weights[1].1);
    world.apply(report(&world, RebalancePhase::Stopped));
    assert_eq!(shares(&world), [128, 128, 256]);
    refused(world.apply(report(&world, RebalancePhase::Running)));
    assert_eq!(events(&world), [RebalanceEvent::Started, RebalanceEvent::Finished]);
}

#[test]
fn deletion_lifts_steering() {
    let mut world = world();
    world.apply(report(&world, RebalancePhase::Running));
    world.delete(Kind::Rebalance, "default", "a");
    assert_eq!(shares(&world), [128, 128, 256]);
    assert_eq!(events(&world), [RebalanceEvent::Started, RebalanceEvent::Cancelled]);
}

#[test]
fn affinity_overrides_steering() {
    let mut world = world();
    world.apply(report(&world, RebalancePhase::Running));
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "r"});
    let spec = json!({"targetRefs": [target], "affinity": {"type": "ClientIP"}});
    world.create(json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "p"}, "spec": spec}));
    assert_eq!(shares(&world), [128, 128, 256]);
}
