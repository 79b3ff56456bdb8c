//! Tests Drain targets, admission and progress.

mod affinity;
mod deadlines;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::{EndpointPhase, Plan};
use guideway_resources::kind::Kind;
use guideway_resources::meta::Timestamp;
use guideway_resources::object::Object;
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::{Drain, DrainEndpoint, DrainPhase};
use serde_json::{Value, json};

use crate::command::Command;
use crate::fixture::{
    World, backend, deletion, gateway, key, object, refused, replacement, route, service, slice, status_write, stored,
    summary, tcp, udp, udp_route,
};
use crate::naming::NameReport;
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;
use crate::state::State;

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn drain(name: &str, spec: Value) -> Value {
    json!({"kind": "Drain", "metadata": {"name": name}, "spec": spec})
}

fn of_endpoint(name: &str, ip: &str, port: u16) -> Value {
    drain(name, json!({"target": {"endpoint": {"ip": ip, "port": port}}}))
}

fn of_backend(name: &str, backend: &str) -> Value {
    drain(
        name,
        json!({"target": {"backend": {"namespace": "default", "name": backend}}, "force": true}),
    )
}

fn forced(mut drain: Value) -> Value {
    drain["spec"]["force"] = json!(true);
    drain
}

fn get(world: &World, name: &str) -> Arc<Drain> {
    match world.state.get(&key(Kind::Drain, "", name)) {
        Some(Object::Drain(drain)) => Arc::clone(drain),
        other => panic!("no Drain {name}: {other:?}"),
    }
}

fn conditions(world: &World, name: &str) -> Vec<String> {
    summary(&get(world, name).status.conditions)
}

/// The endpoints removed from a Drain's Backend, in order of removal.
fn departed(world: &World, name: &str) -> Vec<SocketAddr> {
    get(world, name)
        .status
        .departed
        .iter()
        .map(DrainEndpoint::address)
        .collect()
}

fn report(world: &mut World, name: &str, remaining: &[(u64, u64)]) -> Outcome {
    let uid = get(world, name).metadata.uid.clone();
    let remaining = remaining.iter().map(|(node, sessions)| (NodeId(*node), *sessions));
    world.apply(Command::ReportDrain {
        details: Default::default(),
        name: name.to_owned(),
        uid,
        remaining: remaining.collect(),
    })
}

/// The causes of a refused Drain: each its field and message.
fn causes(world: &mut World, json: Value) -> Vec<(String, String)> {
    let command = world.creation(json);
    match refused(world.apply(command)) {
        Refusal::Invalid { causes, .. } => causes.into_iter().map(|cause| (cause.field, cause.message)).collect(),
        other => panic!("{other:?}"),
    }
}

fn to_backend(name: &str) -> Value {
    json!([{"group": "guideway.dev", "kind": "Backend", "name": name}])
}

/// TCPRoute `s` to two endpoints of a Service, TCPRoute `b` to the endpoints of Backend `b`, UDPRoute `u` to Backend `b`.
fn world() -> World {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("s", 1), tcp("b", 2), udp("u", 3)])));
    world.create(service("s", 80));
    world.create(slice("e", "s", 80, &["10.0.0.1", "10.0.0.2"]));
    let endpoints = json!([
        {"ip": "10.0.0.1", "port": 80},
        {"ip": "10.0.0.3", "port": 80},
        {"hostname": "db.test", "port": 81},
    ]);
    world.create(backend("b", endpoints));
    world.resolve("db.test", &["10.0.0.4"]);
    for (name, refs) in [("s", json!([{"name": "s", "port": 80}])), ("b", to_backend("b"))] {
        let mut json = route(name, "g", refs);
        json["spec"]["parentRefs"][0]["sectionName"] = json!(name);
        world.create(json);
    }
    world.create(udp_route("u", "g", to_backend("b")));
    world
}

/// An endpoint's state in each pool. Also checks that incremental and full compilation agree.
fn standings(world: &World, endpoint: &str, plan: &mut Plan) -> Vec<Option<EndpointPhase>> {
    let next = compile_small(&world.state, Some(plan));
    assert_eq!(next, compile_small(&world.state, None));
    *plan = next;
    let pools = plan.listeners.iter().map(|listener| &listener.service.routes()[0].pool);
    pools
        .map(|pool| {
            pool.entry(address(endpoint))
                .and_then(|entry| pool.endpoint_phase(entry))
        })
        .collect()
}

const READY: Option<EndpointPhase> = Some(EndpointPhase::Ready);
const DRAINING: Option<EndpointPhase> = Some(EndpointPhase::Draining);
const CLOSING: Option<EndpointPhase> = Some(EndpointPhase::Closing);

#[test]
fn endpoint_is_drained_in_every_pool() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [READY, READY, READY]);
    world.create(of_endpoint("d", "10.0.0.1", 80));
    assert_eq!(
        standings(&world, "10.0.0.1:80", &mut plan),
        [DRAINING, DRAINING, DRAINING]
    );
    assert_eq!(standings(&world, "10.0.0.2:80", &mut plan), [READY, None, None]);
    let found = world
        .state
        .is_draining("default", address("10.0.0.1:80"))
        .expect("drained");
    assert_eq!(found.metadata.name, "d");
    assert!(world.state.is_draining("default", address("10.0.0.1:81")).is_none());
    let mut json = of_endpoint("d", "10.0.0.1", 80);
    json["spec"]["udp"] = json!("Rechoose");
    world.replace(json);
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [DRAINING, DRAINING, None]);
    // A second Drain stays in force when the first is deleted.
    world.create(of_endpoint("later", "10.0.0.1", 80));
    world.delete(Kind::Drain, "", "d");
    assert_eq!(
        standings(&world, "10.0.0.1:80", &mut plan),
        [DRAINING, DRAINING, DRAINING]
    );
    world.delete(Kind::Drain, "", "later");
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [READY, READY, READY]);
}

#[test]
fn backend_drain_follows_endpoint_changes() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    world.create(of_backend("d", "b"));
    assert_eq!(
        standings(&world, "10.0.0.1:80", &mut plan),
        [DRAINING, DRAINING, DRAINING]
    );
    assert_eq!(standings(&world, "10.0.0.4:81", &mut plan), [None, DRAINING, DRAINING]);
    let drained: Vec<SocketAddr> = world.state.drained_endpoints().into_keys().collect();
    let expected = ["10.0.0.1:80", "10.0.0.3:80", "10.0.0.4:81"].map(address);
    assert_eq!(drained, expected);
    assert_eq!(
        world.state.endpoints_of_drain("d").into_iter().collect::<Vec<_>>(),
        expected
    );
    // A DNS name changes its address, and an endpoint leaves the Backend but stays in the Service.
    world.resolve("db.test", &["10.0.0.5"]);
    assert_eq!(standings(&world, "10.0.0.5:81", &mut plan), [None, DRAINING, DRAINING]);
    assert_eq!(departed(&world, "d"), ["10.0.0.4:81"].map(address));
    world.replace(backend("b", json!([{"ip": "10.0.0.3", "port": 80}])));
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan), [DRAINING, None, None]);
    assert_eq!(conditions(&world, "d")[0], "Accepted=True/Accepted");
    world.delete(Kind::Backend, "default", "b");
    assert_eq!(conditions(&world, "d")[0], "Accepted=False/TargetNotFound");
    // Their sessions are counted, and closed at the deadline.
    let all = ["10.0.0.1:80", "10.0.0.3:80", "10.0.0.4:81", "10.0.0.5:81"].map(address);
    assert_eq!(world.state.endpoints_of_drain("d"), BTreeSet::from(all));
    assert_eq!(departed(&world, "d").len(), all.len());
    // A re-added endpoint is no longer listed as departed.
    world.create(backend("b", json!([{"ip": "10.0.0.1", "port": 80}])));
    assert!(!departed(&world, "d").contains(&address("10.0.0.1:80")));
    assert_eq!(world.state.endpoints_of_drain("d"), BTreeSet::from(all));
    world.delete(Kind::Drain, "", "d");
    assert!(world.state.drained_endpoints().is_empty());
    assert_eq!(standings(&world, "10.0.0.1:80", &mut plan)[0], READY);
}

#[test]
fn departed_list_keeps_most_recent_endpoints() {
    let mut world = World::new();
    let limit = u8::try_from(State::DEPARTED_OF_DRAIN - 1).expect("256");
    let endpoints = (0..=limit).map(|last| json!({"ip": format!("10.0.1.{last}"), "port": 80}));
    world.create(backend("b", endpoints.collect()));
    world.create(of_backend("d", "b"));
    world.replace(backend("b", json!([{"ip": "10.0.2.1", "port": 80}])));
    assert_eq!(departed(&world, "d").len(), State::DEPARTED_OF_DRAIN);
    world.replace(backend("b", json!([{"ip": "10.0.2.2", "port": 80}])));
    let left = departed(&world, "d");
    assert_eq!(
        (left.len(), left[0]),
        (State::DEPARTED_OF_DRAIN, address("10.0.1.1:80"))
    );
    assert_eq!(left.last(), Some(&address("10.0.2.1:80")));
    assert!(world.state.is_draining("default", address("10.0.1.0:80")).is_none());
}

#[test]
fn drain_continues_after_endpoint_removal() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    world.create(of_endpoint("d", "10.0.0.2", 80));
    assert_eq!(report(&mut world, "d", &[(1, 5)]), Outcome::Done);
    assert_eq!(standings(&world, "10.0.0.2:80", &mut plan), [DRAINING, None, None]);
    world.replace(slice("e", "s", 80, &["10.0.0.1"]));
    // As in Kubernetes: UDP flows move, pins are removed, and it gets no new sessions.
    assert_eq!(standings(&world, "10.0.0.2:80", &mut plan), [None, None, None]);
    // TCP sessions stay open, are counted, and are closed at the deadline.
    let left = address("10.0.0.2:80");
    assert_eq!(
        world.state.endpoints_of_drain("d").into_iter().collect::<Vec<_>>(),
        [left]
    );
    assert_eq!(
        conditions(&world, "d"),
        ["Accepted=False/TargetNotFound", "Drained=False/Draining"]
    );
    assert_eq!(report(&mut world, "d", &[(1, 0)]), Outcome::Done);
    assert_eq!(get(&world, "d").status.phase, DrainPhase::Drained);
    // Back in the slice it is drained as before.
    world.replace(slice("e", "s", 80, &["10.0.0.1", "10.0.0.2"]));
    assert_eq!(standings(&world, "10.0.0.2:80", &mut plan), [CLOSING, None, None]);
}

#[test]
fn drain_tracks_target_existence() {
    let mut world = world();
    for (name, target) in [
        ("slice", json!({"endpoint": {"ip": "10.0.0.9", "port": 80}})),
        ("name", json!({"endpoint": {"ip": "10.0.0.8", "port": 81}})),
        ("port", json!({"endpoint": {"ip": "10.0.0.9", "port": 99}})),
        ("backend", json!({"backend": {"namespace": "default", "name": "new"}})),
        ("node", json!({"node": {"name": "b"}})),
    ] {
        let missing = drain(name, json!({"target": target}));
        assert_eq!(causes(&mut world, missing.clone())[0].0, "spec.target", "{name}");
        world.create(forced(missing));
        assert_eq!(conditions(&world, name)[0], "Accepted=False/TargetNotFound", "{name}");
    }
    world.create(slice("e2", "other", 80, &["10.0.0.9"]));
    world.resolve("db.test", &["10.0.0.8"]);
    world.create(backend("new", json!([{"ip": "10.0.0.9", "port": 98}])));
    world.add_node("b");
    for name in ["slice", "name", "backend", "node"] {
        assert_eq!(conditions(&world, name)[0], "Accepted=True/Accepted", "{name}");
    }
    assert_eq!(conditions(&world, "port")[0], "Accepted=False/TargetNotFound");
    world.delete(Kind::EndpointSlice, "default", "e2");
    world.resolve("db.test", &[]);
    world.delete(Kind::Backend, "default", "new");
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(2) }), Outcome::Done);
    for name in ["slice", "name", "backend", "node"] {
        assert_eq!(conditions(&world, name)[0], "Accepted=False/TargetNotFound", "{name}");
    }
}

#[test]
fn draining_last_endpoint_needs_force() {
    let mut world = world();
    world.create(of_endpoint("first", "10.0.0.1", 80));
    let second = || of_endpoint("second", "10.0.0.2", 80);
    let found = causes(&mut world, second());
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].0, "spec.target");
    assert!(
        found[0]
            .1
            .starts_with("TCPRoute default/s would be left without a ready endpoint in Service/default/s"),
        "{found:?}"
    );
    let mut plan = compile_small(&world.state, None);
    world.create(forced(second()));
    assert_eq!(standings(&world, "10.0.0.2:80", &mut plan), [DRAINING, None, None]);
    let pool = &plan.listeners[0].service.routes()[0].pool;
    assert!(pool.by_tables(1).is_err(), "its share is refused");
    // Clearing `force` is refused too; other fields may change.
    assert!(matches!(
        refused(world.apply(replacement(second()))),
        Refusal::Invalid { .. }
    ));
    let mut json = forced(second());
    json["spec"]["deadline"] = json!("1m");
    world.replace(json);
    // A backendRef that already has no ready endpoint does not block a Drain.
    let mut unready = slice("e", "s", 80, &["10.0.0.2"]);
    unready["endpoints"][0]["conditions"] = json!({"ready": false});
    world.replace(unready);
    world.create(of_endpoint("third", "10.0.0.2", 80));
    // Draining a whole Backend reports both of its routes.
    world.delete(Kind::Drain, "", "first");
    let mut json = of_backend("all", "b");
    json["spec"]["force"] = json!(false);
    let found = causes(&mut world, json);
    let routes: Vec<&str> = found
        .iter()
        .filter_map(|(_, message)| message.split(" would").next())
        .collect();
    assert_eq!(routes, ["TCPRoute default/b", "UDPRoute default/u"]);
}

/// The only node finds an endpoint down.
fn fail(world: &mut World, endpoint: &str) {
    let is_target = |watched: &&CheckTarget| watched.endpoint == address(endpoint);
    let watched = world
        .state
        .check_targets()
        .find(is_target)
        .expect("a health-check target")
        .clone();
    let (up, reason) = (false, "connection refused".to_owned());
    let command = Command::ReportHealth {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes: vec![(watched, Some(LocalHealth::new(up, reason)))],
    };
    assert_eq!(world.apply(command), Outcome::Done);
}

#[test]
fn draining_last_healthy_endpoint_needs_force() {
    let mut world = world();
    let endpoints = json!([{"ip": "10.0.0.1", "port": 80}, {"ip": "10.0.0.3", "port": 80}]);
    let mut checked = backend("b", endpoints);
    checked["spec"]["healthCheck"] = json!({"active": {}});
    world.replace(checked);
    let healthy = || of_endpoint("healthy", "10.0.0.1", 80);
    fail(&mut world, "10.0.0.3:80");
    let found = causes(&mut world, healthy());
    let expected =
        "TCPRoute default/b would be left without a healthy endpoint in Backend/default/b (down: 10.0.0.3:80), and";
    assert!(found[0].1.starts_with(expected), "{found:?}");
    world.create(forced(healthy()));
    world.delete(Kind::Drain, "", "healthy");
    // A DOWN endpoint may be drained, and if both are DOWN, either may.
    world.create(of_endpoint("down", "10.0.0.3", 80));
    world.delete(Kind::Drain, "", "down");
    fail(&mut world, "10.0.0.3:80");
    fail(&mut world, "10.0.0.1:80");
    world.create(healthy());
    assert_eq!(causes(&mut world, of_endpoint("down", "10.0.0.3", 80)).len(), 2);
}

#[test]
fn draining_last_node_needs_force() {
    let mut world = World::new();
    let of = |name: &str, node: &str| drain(name, json!({"target": {"node": {"name": node}}}));
    assert!(
        causes(&mut world, of("d", "a"))[0]
            .1
            .contains("node \"a\" is the last live one")
    );
    world.add_node("b");
    world.create(of("d", "a"));
    let nodes = |world: &World| {
        let nodes = world.state.draining_nodes();
        nodes
            .map(|(id, drain)| (id.0, drain.metadata.name.clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(nodes(&world), [(1, "d".to_owned())]);
    assert_eq!(causes(&mut world, of("e", "b")).len(), 1);
    world.create(forced(of("e", "b")));
    assert_eq!(nodes(&world).len(), 2);
    world.delete(Kind::Drain, "", "d");
    assert_eq!(nodes(&world), [(2, "e".to_owned())]);
    // A node that is down serves no traffic, so it may be drained.
    let down = Command::NodeDown {
        node: NodeId(1),
        incarnation: Incarnation(1),
    };
    world.apply(down);
    world.create(of("f", "a"));
}

#[test]
fn reports_update_drain_progress() {
    let mut world = world();
    world.add_node("b");
    world.create(of_endpoint("d", "10.0.0.1", 80));
    let start = world.seconds();
    let status = get(&world, "d").status.clone();
    assert_eq!(status.phase, DrainPhase::Draining);
    assert_eq!(status.started_at, Some(Timestamp { unix_seconds: start }));
    assert_eq!((status.deadline_at, status.estimated_end), (None, None));
    assert_eq!(
        conditions(&world, "d"),
        ["Accepted=True/Accepted", "Drained=Unknown/Pending"]
    );

    assert_eq!(report(&mut world, "d", &[(1, 7), (2, 13), (9, 1)]), Outcome::Done);
    let status = get(&world, "d").status.clone();
    let remaining: Vec<(&str, u64)> = status
        .remaining
        .iter()
        .map(|left| (left.node.as_str(), left.sessions))
        .collect();
    assert_eq!(remaining, [("a", 7), ("b", 13)], "non-members are ignored");
    assert_eq!(status.estimated_end, None, "an estimate needs two reports");
    assert_eq!(conditions(&world, "d")[1], "Drained=False/Draining");
    assert_eq!(
        status.conditions[1].message,
        "20 sessions are left: 7 on a, 13 on b; 20 busy (--close-after, or a deadline with atDeadline: Close, would cut them)"
    );
    // Four fewer in one second: the other sixteen take four.
    report(&mut world, "d", &[(1, 6), (2, 10)]);
    let end = get(&world, "d").status.estimated_end;
    assert_eq!(
        end,
        Some(Timestamp {
            unix_seconds: world.seconds() + 4
        })
    );
    // A repeated report changes nothing.
    let revision = world.state.revision();
    report(&mut world, "d", &[(1, 6), (2, 10)]);
    assert_eq!(world.state.revision(), revision);
    report(&mut world, "d", &[(1, 6), (2, 12)]);
    assert_eq!(get(&world, "d").status.estimated_end, None, "the count is not falling");
    report(&mut world, "d", &[(1, 0), (2, 0)]);
    assert_eq!(get(&world, "d").status.phase, DrainPhase::Drained);
    assert_eq!(conditions(&world, "d")[1], "Drained=True/Drained");
    // Pinned flows that fail over count as sessions again.
    report(&mut world, "d", &[(1, 1), (2, 0)]);
    assert_eq!(get(&world, "d").status.phase, DrainPhase::Draining);

    let stale = Command::ReportDrain {
        details: Default::default(),
        name: "d".to_owned(),
        uid: guideway_resources::meta::Uid("another".to_owned()),
        remaining: BTreeMap::new(),
    };
    assert!(matches!(refused(world.apply(stale)), Refusal::Conflict { .. }));
    world.apply(deletion(Kind::Drain, "", "d"));
    let late = Command::ReportDrain {
        details: Default::default(),
        name: "d".to_owned(),
        uid: guideway_resources::meta::Uid("another".to_owned()),
        remaining: BTreeMap::new(),
    };
    assert!(matches!(refused(world.apply(late)), Refusal::NotFound(_)));
}

#[test]
fn missing_or_dead_node_has_unknown_progress() {
    let mut world = World::new();
    world.add_node("b");
    let of = |name: &str, node: &str| drain(name, json!({"target": {"node": {"name": node}}}));
    world.create(forced(of("typo", "bb")));
    world.create(of("d", "b"));
    for remaining in [&[][..], &[(9, 4)]] {
        report(&mut world, "typo", remaining);
        assert_eq!(conditions(&world, "typo")[1], "Drained=Unknown/TargetNotFound");
    }
    report(&mut world, "d", &[(2, 8)]);
    assert_eq!(conditions(&world, "d")[1], "Drained=False/Draining");
    world.node_down(2, 1);
    assert_eq!(conditions(&world, "d")[1], "Drained=Unknown/NodeNotLive");
    world.node_up(2, 2, "b");
    report(&mut world, "d", &[(2, 0)]);
    // A drain that completed before the node stopped stays complete.
    world.node_down(2, 2);
    assert_eq!(conditions(&world, "d")[1], "Drained=True/Drained");
}

#[test]
fn status_writes_cannot_change_drain_progress() {
    let mut world = world();
    world.create(of_endpoint("d", "10.0.0.1", 80));
    report(&mut world, "d", &[(1, 9)]);
    let stored_before = get(&world, "d");
    let mut json = of_endpoint("d", "10.0.0.1", 80);
    json["status"] = json!({"phase": "Drained", "remaining": [], "conditions": [
        {"type": "Drained", "status": "True", "reason": "Forged", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
        {"type": "example.com/Seen", "status": "True", "reason": "Seen", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
    ]});
    let Object::Drain(written) = stored(world.apply(status_write(object(json)))) else {
        panic!("a Drain")
    };
    assert_eq!(written.status.phase, DrainPhase::Draining);
    assert_eq!(written.status.remaining, stored_before.status.remaining);
    assert_eq!(written.status.conditions[..2], stored_before.status.conditions[..]);
    assert_eq!(written.status.conditions[2].reason, "Seen");
}

/// Checks that the pools survive a snapshot.
fn check_snapshot(state: &State) {
    let records: Vec<Vec<u8>> = state.snapshot_records().collect();
    let read = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("valid snapshot");
    assert!(read.pools == state.pools, "{:?}\n{:?}", read.pools, state.pools);
}

#[test]
fn departed_dns_address_is_drained_too() {
    let mut world = world();
    let mut plan = compile_small(&world.state, None);
    let found = |found: &[&str], missed: &[&str]| NameReport {
        found: found.iter().map(|text| text.parse().expect("an address")).collect(),
        missed: missed.iter().map(|text| text.parse().expect("an address")).collect(),
        problem: None,
    };
    for report in [found(&["10.0.0.5"], &[]), found(&[], &["10.0.0.4"])] {
        let command = Command::ReportNames {
            node: NodeId(1),
            incarnation: Incarnation(1),
            changes: vec![("db.test".to_owned(), report)],
        };
        assert_eq!(world.apply(command), Outcome::Done);
    }
    assert_eq!(standings(&world, "10.0.0.4:81", &mut plan), [None, DRAINING, DRAINING]);
    let mut json = forced(of_endpoint("d", "10.0.0.4", 81));
    json["spec"]["udp"] = json!("Rechoose");
    world.create(json);
    assert_eq!(standings(&world, "10.0.0.4:81", &mut plan), [None, DRAINING, None]);
    check_snapshot(&world.state);
}
