//! Standby endpoints, algorithms and affinity groups, from objects to pools and reviews.

use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::flow::FlowKey;
use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId, Protocol};
use guideway_plan::pin::PinKey;
use guideway_plan::plan::{EndpointPhase, KeyKind, Plan, Pool, Why};
use guideway_resources::kind::Kind;
use guideway_resources::object::{FieldValidation, Object};
use serde_json::{Value, json};

use super::compile_small;
use crate::command::Command;
use crate::fixture::{World, backend, gateway, route, tcp, udp, udp_route};
use crate::outcome::Outcome;
use crate::review::{Review, ReviewListener, ReviewRequest, review};

fn refs(port: u16) -> Value {
    json!([{"group": "guideway.dev", "kind": "Backend", "name": "b", "port": port}])
}

fn policy(mut spec: Value) -> Value {
    spec["targetRefs"] = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    json!({"kind": "BackendTrafficPolicy", "metadata": {"name": "p"}, "spec": spec})
}

/// A UDPRoute on port 53 to the Backend's port 80.
fn world_with(backend: Value) -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("tcp", 99), udp("udp", 53)])));
    world.create(backend);
    world.create(udp_route("u", "g", refs(80)));
    world
}

fn pool_at(plan: &Plan, port: u16) -> Arc<Pool> {
    let listener = plan.listeners.iter().find(|listener| listener.socket.port == port);
    Arc::clone(&listener.expect("served").service.routes()[0].pool)
}

fn reviewed(world: &World, protocol: Protocol, port: u16, client: u8) -> Review {
    let request = ReviewRequest {
        listener: ReviewListener::Port { protocol, port },
        client: SocketAddr::from(([192, 0, 2, client], 5000)),
        sni: None,
        without: Vec::new(),
    };
    review(&world.state, &compile_small(&world.state, None), &request)
}

fn server(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 80))
}

/// The primary endpoint 1, and the standby endpoints 3 and 2 in this order.
fn with_standby(standby: Value) -> Value {
    let endpoints = [1, 3, 2].map(|last| json!({"ip": server(last).ip(), "port": 80, "backup": last > 1}));
    let mut json = backend("b", json!(endpoints));
    json["spec"]["standby"] = standby;
    json["spec"]["healthCheck"] = json!({"active": {"type": "TCP"}});
    json
}

fn vote(world: &mut World, last: u8, up: bool) {
    let watched = world
        .state
        .check_targets()
        .find(|watched| watched.endpoint == server(last));
    let reason = String::new();
    let changes = vec![(watched.expect("checked").clone(), Some(LocalHealth::new(up, reason)))];
    let outcome = world.apply(Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes,
    });
    assert_eq!(outcome, Outcome::Done);
}

/// The states of endpoints 1, 2 and 3.
fn standings(world: &World) -> [EndpointPhase; 3] {
    let pool = pool_at(&compile_small(&world.state, None), 53);
    [1, 2, 3].map(|last| {
        let entry = pool.entry(server(last)).expect("in the pool");
        pool.endpoint_phase(entry).expect("an endpoint")
    })
}

#[test]
fn standby_endpoints_take_over_in_order() {
    use EndpointPhase::{Down, Ready};
    let waits = EndpointPhase::Standby;
    let mut world = world_with(with_standby(json!({"mode": "First"})));
    assert_eq!(standings(&world), [Ready, waits, waits]);
    let steps = reviewed(&world, Protocol::Udp, 53, 1).steps;
    let last = steps.last().expect("a step");
    assert!(last.contains("redispatches to 10.0.0.3:80"), "{steps:#?}");

    vote(&mut world, 1, false);
    assert_eq!(standings(&world), [Down, waits, Ready]);
    let found = reviewed(&world, Protocol::Udp, 53, 1);
    assert_eq!((found.endpoint, found.why), (Some(server(3)), Some(Why::Standby)));
    vote(&mut world, 3, false);
    assert_eq!(standings(&world), [Down, Ready, Down]);
    vote(&mut world, 2, false);
    assert_eq!(standings(&world), [Down, Down, Down]);
    vote(&mut world, 2, true);
    assert_eq!(standings(&world), [Down, Ready, Down]);
    vote(&mut world, 1, true);
    assert_eq!(standings(&world), [Ready, waits, Down]);
}

#[test]
fn light_standby_endpoints_are_chosen_alike_before_and_after_the_verdict() {
    let mut json = with_standby(json!({}));
    let light = (1..=200).map(|last| json!({"ip": format!("10.0.1.{last}"), "port": 80, "backup": true, "weight": 1}));
    json["spec"]["endpoints"][1]["weight"] = json!(1_000_000);
    json["spec"]["endpoints"].as_array_mut().expect("a list").extend(light);
    let mut world = world_with(json);
    let before = pool_at(&compile_small(&world.state, None), 53);
    vote(&mut world, 1, false);
    let after = pool_at(&compile_small(&world.state, None), 53);
    let standby = &before.standby.as_ref().expect("standby endpoints").table;
    assert_eq!(
        (standby.targets(), standby.rows()),
        (after.table.targets(), after.table.rows())
    );
}

#[test]
fn quorum_elects_one_endpoint() {
    use EndpointPhase::{Down, Draining, Ready};
    let mut main = with_standby(json!({}));
    let quorum = json!({"backend": "voters", "minUp": 2});
    main["spec"]["endpoints"] = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80, "quorum": quorum}, {"ip": "10.0.0.3", "port": 80}]);
    let mut voters = backend(
        "voters",
        json!([7, 8, 9].map(|last| json!({"ip": server(last).ip(), "port": 80}))),
    );
    voters["spec"]["healthCheck"] = json!({"active": {"initialState": "Down"}});
    let mut world = world_with(main);
    world.create(voters);
    assert_eq!(standings(&world), [Ready; 3]);
    let route = world.state.get(&crate::fixture::key(Kind::UdpRoute, "default", "u"));
    let warnings = world.state.warnings_for(route.expect("the route"), &[]);
    assert!(warnings.concat().contains("with weight 0"), "{warnings:?}");

    let reference = json!({"group": "guideway.dev", "kind": "Backend", "name": "voters", "weight": 0});
    world.replace(udp_route("u", "g", json!([refs(80)[0], reference])));
    assert_eq!(standings(&world), [Ready; 3], "new voters are down");
    vote(&mut world, 7, true);
    assert_eq!(standings(&world), [Ready; 3]);
    vote(&mut world, 9, true);
    assert_eq!(standings(&world), [Draining, Ready, Draining]);
    vote(&mut world, 2, false);
    assert_eq!(standings(&world), [Ready, Down, Ready]);
    vote(&mut world, 2, true);
    assert_eq!(standings(&world), [Draining, Ready, Draining]);
    vote(&mut world, 7, false);
    assert_eq!(standings(&world), [Ready; 3]);
}

#[test]
fn deposed_endpoint_gets_no_redispatch_and_loses_its_sessions() {
    let quorum = json!({"backend": "voters", "minUp": 1});
    let mut main = backend(
        "b",
        json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80, "quorum": quorum}]),
    );
    main["spec"]["healthCheck"] = json!({"active": {}, "sessionsOnDown": "Close"});
    let mut voters = backend("voters", json!([{"ip": "10.0.0.7", "port": 80}]));
    voters["spec"]["healthCheck"] = json!({"active": {"initialState": "Down"}});
    let mut world = world_with(main);
    world.create(voters);
    let reference = json!({"group": "guideway.dev", "kind": "Backend", "name": "voters", "weight": 0});
    world.create(route("t", "g", json!([refs(80)[0], reference])));
    vote(&mut world, 7, true);
    let found = reviewed(&world, Protocol::Tcp, 99, 1);
    assert_eq!(found.endpoint, Some(server(2)));
    assert!(
        !found.steps.concat().contains("redispatches to 10.0.0.1"),
        "{:#?}",
        found.steps
    );
    let record = world.state.pool(&crate::fixture::key(Kind::TcpRoute, "default", "t"));
    assert_eq!(*record.expect("a pool").health.closing, [server(1)]);
}

#[test]
fn failback_controls_standby_sessions() {
    for (failback, stays) in [("Keep", true), ("Close", false)] {
        let mut world = world_with(with_standby(json!({"failback": failback})));
        let pool = pool_at(&compile_small(&world.state, None), 53);
        let choice = pool.choose(KeyKind::Flow, 7, Some(server(2))).expect("an endpoint");
        assert_eq!(choice.why == Why::Pin, stays, "{failback}");
        assert_eq!(pool.needs_pin(KeyKind::Flow, 7, server(2)), stays, "{failback}");
        assert_eq!(world.state.due_failbacks().is_empty(), stays, "{failback}");
        vote(&mut world, 1, false);
        assert_eq!(
            standings(&world),
            [EndpointPhase::Down, EndpointPhase::Ready, EndpointPhase::Ready]
        );
        assert!(world.state.due_failbacks().is_empty(), "{failback}");
    }
}

#[test]
fn round_robin_pins_flows_and_lists_candidates() {
    let endpoints = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.2", "port": 80, "weight": 3}]);
    let mut world = world_with(backend("b", endpoints));
    world.create(policy(json!({"loadBalancer": {"type": "RoundRobin"}})));
    let pool = pool_at(&compile_small(&world.state, None), 53);
    for last in [1, 2] {
        assert!(pool.needs_pin(KeyKind::Flow, 7, server(last)));
        assert!(!pool.needs_pin(KeyKind::Relayed, 7, server(last)));
    }
    let found = reviewed(&world, Protocol::Udp, 53, 1);
    assert_eq!((found.endpoint, found.why), (None, Some(Why::RoundRobin)));
    let last = found.steps.last().expect("a step");
    assert!(last.contains("10.0.0.1:80 (25%)"), "{:#?}", found.steps);
}

#[test]
fn affinity_group_routes_select_same_server() {
    let endpoints = (1..=5).flat_map(|last| [80, 81].map(|port| json!({"ip": server(last).ip(), "port": port})));
    let mut world = world_with(backend("b", endpoints.collect()));
    world.create(policy(
        json!({"affinity": {"type": "ClientIP", "clientIP": {"group": "g"}}}),
    ));
    let alone = compile_small(&world.state, None);
    world.create(route("t", "g", refs(81)));
    let both = compile_small(&world.state, Some(&alone));
    assert_eq!(both, compile_small(&world.state, None));
    for client in 1..=20 {
        let [by_udp, by_tcp] = [(Protocol::Udp, 53), (Protocol::Tcp, 99)]
            .map(|(protocol, port)| reviewed(&world, protocol, port, client).endpoint.expect("an endpoint"));
        assert_eq!((by_udp.ip(), by_udp.port(), by_tcp.port()), (by_tcp.ip(), 80, 81));
    }

    let (by_udp, by_tcp) = (pool_at(&both, 53), pool_at(&both, 99));
    let flow = FlowKey::client_ip(Protocol::Tcp, 0, [192, 0, 2, 1].into(), 32);
    let pinned = |key: &PinKey| (key.pool == by_udp.number).then_some(server(4));
    let followed = by_tcp.pinned_in_group(flow, 7, pinned);
    assert_eq!(followed, Some(SocketAddr::new(server(4).ip(), 81)));

    world.delete(Kind::TcpRoute, "default", "t");
    let after = pool_at(&compile_small(&world.state, Some(&both)), 53);
    assert_eq!(after.group.as_ref().expect("a group").pools, [after.number]);
}

#[test]
fn per_datagram_rejects_conflicting_settings() {
    let one_way = json!({"mode": "OneWay", "balancing": "PerDatagram"});
    for (spec, is_valid) in [
        (json!({"udp": one_way}), true),
        (json!({"udp": {"balancing": "PerDatagram"}}), false),
        (json!({"udp": one_way, "affinity": {"type": "ClientIP"}}), false),
        (
            json!({"udp": one_way, "loadBalancer": {"type": "LeastConnections"}}),
            false,
        ),
    ] {
        let mut manifest = policy(spec);
        manifest["apiVersion"] = "guideway.dev/v1alpha1".into();
        let decoded = Object::decode(Kind::BackendTrafficPolicy, manifest.clone(), FieldValidation::Strict);
        assert_eq!(decoded.is_ok(), is_valid, "{manifest}");
    }
}
