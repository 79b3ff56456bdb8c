//! Tests the snapshot encoding, and the rejection of corrupt records.

use std::net::SocketAddr;

use guideway_plan::flow::FlowKey;
use guideway_plan::node::{BindResult, Incarnation, NodeId, Protocol};
use guideway_plan::pin::{PinBatch, PinChange, PinKey};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::Object;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{
    World, backend, busy, gateway, key, namespace, object, route, service, slice, socket, socket_at, tcp,
};
use crate::outcome::Outcome;
use crate::plan::tests::compile_small;
use crate::state::{SnapshotDecodeError, State};

/// One of everything that a snapshot holds.
fn world() -> World {
    world_at(level::CURRENT)
}

fn world_at(level: u32) -> World {
    let mut world = World::at_level(level);
    world.create(namespace("apps", json!({"team": "apps"})));
    world.create(service("s", 5432));
    world.create(slice("s-1", "s", 15432, &["10.0.0.1", "10.0.0.2"]));
    world.create(backend(
        "b",
        json!([{"hostname": "db.example.com", "port": 5432}, {"ip": "10.0.0.3", "port": 1}]),
    ));
    let mut json = gateway(
        "g",
        json!([tcp("pg", 5432), {"name": "web", "port": 80, "protocol": "HTTP"}]),
    );
    json["spec"]["addresses"] = json!([{"value": "10.1.0.1"}]);
    world.create(json);
    world.create(gateway("h", json!([tcp("pg", 5432)])));
    world.create(route(
        "r",
        "g",
        json!([{"name": "s", "port": 5432}, {"name": "missing", "port": 1, "weight": 3}]),
    ));
    world.add_node("b");
    world.report(1, socket_at("10.1.0.1", 5432), Some(BindResult::Bound));
    world.report(2, socket_at("10.1.0.1", 5432), Some(busy("10.1.0.1:5432")));
    world.report(2, socket(5432), Some(BindResult::Bound));
    world.resolve("db.example.com", &["10.0.0.9", "2001:db8::9"]);
    world
}

/// A state with a prepared generation, pins, orphans, a grace period and a queued change.
fn moving_world() -> World {
    let mut world = world_at(6);
    world.manual_prepare = true;
    let at = |addresses: &[&str]| slice("s-1", "s", 15432, addresses);
    let hold = |world: &mut World, node, sequence, client: &str, endpoint: &str| {
        let route = key(Kind::TcpRoute, "default", "r");
        let pool = world.state.pool_number(&route).expect("a pool");
        let client = client.parse().expect("an address");
        let flow = FlowKey::five_tuple(Protocol::Tcp, 5432, client);
        let endpoint = Some(endpoint.parse().expect("an address"));
        let key = PinKey { pool, flow };
        let outcome = world.apply(Command::Pins(PinBatch {
            replaces: Vec::new(),
            node: NodeId(node),
            incarnation: Incarnation(1),
            sequence,
            changes: vec![PinChange { key, endpoint }],
        }));
        assert_eq!(outcome, Outcome::Done);
    };
    hold(&mut world, 2, 1, "192.0.2.7:50000", "10.0.0.2:15432");
    hold(&mut world, 2, 2, "[2001:db8::7]:50000", "10.0.0.2:15432");
    world.node_down(2, 1);
    world.replace(at(&["10.0.0.2"]));
    world.prepare();
    world.add_node("c");
    world.replace(at(&["10.0.0.2", "10.0.0.3"]));
    world.prepared(3, 1);
    world.replace(at(&["10.0.0.4"]));
    hold(&mut world, 1, 9, "192.0.2.7:50000", "10.0.0.2:15432");
    world
}

fn records(state: &State) -> Vec<Vec<u8>> {
    state.snapshot_records().collect()
}

fn restore(records: &[Vec<u8>]) -> Result<State, SnapshotDecodeError> {
    State::from_snapshot_records(records.iter().map(Vec::as_slice))
}

#[test]
fn encoding_matches_golden_bytes() {
    let golden = include_str!("../../../../testdata/snapshot-v3.txt");
    let actual: String = records(&world_at(6).state)
        .into_iter()
        .map(|record| String::from_utf8(record).expect("JSON") + "\n")
        .collect();
    assert!(actual == golden, "the records have changed; they are now:\n{actual}");
    let records: Vec<Vec<u8>> = golden.lines().map(|line| line.as_bytes().to_vec()).collect();
    let restored = restore(&records).expect("golden records can be read");
    assert_eq!(restored.index(), world_at(6).state.index());
}

#[test]
fn phase_records_match_golden_bytes() {
    let golden = include_str!("../../../../testdata/snapshot-v3-phases.txt");
    let state = moving_world().state;
    let is_new = |record: &&String| !record.starts_with("={\"Object") && !record.starts_with("={\"Resolved");
    let actual = records(&state).into_iter();
    let actual: Vec<String> = actual.map(|record| String::from_utf8(record).expect("JSON")).collect();
    let actual: String = actual
        .iter()
        .filter(is_new)
        .map(|record| record.to_owned() + "\n")
        .collect();
    assert!(actual == golden, "the records have changed; they are now:\n{actual}");
}

#[test]
fn restored_state_resumes_generations_and_timers() {
    let mut one = moving_world();
    let mut other = one.clone();
    other.state = restore(&records(&one.state)).expect("valid snapshot");
    assert_eq!(compile_small(&other.state, None), compile_small(&one.state, None));
    for world in [&mut one, &mut other] {
        assert_eq!(
            (world.state.active_generation(), world.state.prepared_generation()),
            (1, Some(2))
        );
        assert_eq!(world.state.preparing_nodes(), [NodeId(1)]);
        world.prepared(1, 1);
        assert_eq!(
            world.state.prepared_generation(),
            Some(3),
            "the queued change is prepared"
        );
    }
    assert_eq!(records(&one.state), records(&other.state));
    for world in [&mut one, &mut other] {
        world.wait(100);
        world.expire();
        let pins: Vec<_> = world.state.pins().iter().map(|(_, holds)| holds.len()).collect();
        assert_eq!(pins, [1], "the lost node's pins have expired");
        world.prepare();
    }
    assert_eq!(records(&one.state), records(&other.state));
}

#[test]
fn corrupt_phase_records_are_rejected() {
    let whole = records(&moving_world().state);
    let text: Vec<String> = whole
        .into_iter()
        .map(|record| String::from_utf8(record).expect("JSON"))
        .collect();
    let find = |start: &str| {
        text.iter()
            .position(|record| record.starts_with(start))
            .expect("a record")
    };
    let (phases, pool, holds) = (find("={\"Phases"), find("={\"Pool"), find("={\"Holds"));
    let problem = |change: &dyn Fn(&mut Vec<String>)| {
        let mut records = text.clone();
        change(&mut records);
        let records: Vec<Vec<u8>> = records.into_iter().map(String::into_bytes).collect();
        restore(&records).expect_err("corrupt snapshot").to_string()
    };
    let replaced = |index: usize, from: &'static str, to: &'static str| {
        let record = text[index].replace(from, to);
        assert_ne!(record, text[index]);
        problem(&move |records| records[index].clone_from(&record))
    };
    let without = |index: usize| {
        problem(&move |records| {
            records.remove(index);
        })
    };
    assert!(without(phases).contains("no generations"));
    assert!(without(pool).contains("1 pools, 0 were found"));
    assert!(without(holds).contains("holds"));
    let twice = problem(&|records| records.push(records[phases].clone()));
    assert!(twice.contains("a second generations record"), "{twice}");
    let twice = problem(&|records| records.push(records[holds].clone()));
    assert!(twice.contains("twice"), "{twice}");
    assert!(replaced(pool, "\"name\":\"r\"", "\"name\":\"x\"").contains("not in the snapshot"));
    assert!(replaced(pool, "10.0.0.2:15432", "10.0.0.2:15433").contains("10.0.0.2:15432, which is not in pool"));
    assert!(replaced(pool, "{\"Reject\":1}", "{\"Endpoint\":\"10.0.0.0:1\"}").contains("out of order"));
    assert!(replaced(phases, "\"last_serial\":3", "\"last_serial\":2").contains("too new"));
    let record = text[holds].replace("\"holds\":\"", "\"holds\":\"*");
    assert!(problem(&|records| records[holds].clone_from(&record)).contains("base64"));
}

#[test]
fn many_pins_are_grouped() {
    let mut world = world();
    let pool = world
        .state
        .pool_number(&key(Kind::TcpRoute, "default", "r"))
        .expect("a pool");
    for sequence in 1..=3_u16 {
        let client = |port| SocketAddr::from(([192, 0, 2, u8::try_from(sequence).expect("value in range")], port));
        let change = |port| PinChange {
            key: PinKey {
                pool,
                flow: FlowKey::five_tuple(Protocol::Tcp, 5432, client(port)),
            },
            endpoint: "10.0.0.2:15432".parse().ok(),
        };
        let outcome = world.apply(Command::Pins(PinBatch {
            replaces: Vec::new(),
            node: NodeId(1),
            incarnation: Incarnation(1),
            sequence: sequence.into(),
            changes: (1..=4000).map(change).collect(),
        }));
        assert_eq!(outcome, Outcome::Done);
    }
    let written = records(&world.state);
    let holds = written.iter().filter(|record| record.starts_with(b"={\"Holds"));
    assert_eq!(holds.clone().count(), 3);
    let bytes: usize = holds.map(Vec::len).sum();
    assert!(bytes <= 12_000 * 24, "{bytes} bytes for 12000 pins");
    let restored = restore(&written).expect("valid snapshot");
    assert_eq!(records(&restored), written);
    assert_eq!(restored.pins().len(), 12_000);
}

#[test]
fn restored_state_applies_commands_identically() {
    let mut world = world();
    let mut restored = restore(&records(&world.state)).expect("valid snapshot");
    assert_eq!(records(&restored), records(&world.state));
    assert_eq!(restored.time(), world.state.time());
    assert_eq!(restored.seed(), world.state.seed());
    let revision = world.state.revision();
    assert_eq!(
        restored
            .changes_since(revision)
            .expect("a watch from the snapshot's revision")
            .count(),
        0
    );
    assert!(restored.changes_since(revision - 1).is_err());
    std::mem::swap(&mut world.state, &mut restored);
    world.create(route("other", "g", json!([])));
    std::mem::swap(&mut world.state, &mut restored);
    world.create(route("other", "h", json!([])));
    assert_ne!(records(&restored), records(&world.state));
}

#[test]
fn large_objects_span_several_records() {
    let mut world = World::new();
    let addresses: Vec<String> = (0..1000)
        .map(|number| format!("10.0.{}.{}", number / 250, number % 250))
        .collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let mut json = slice("long", "s", 1, &addresses);
    for endpoint in json["endpoints"].as_array_mut().expect("endpoints") {
        endpoint["hostname"] = json!("x".repeat(1000));
    }
    world.create(json);
    let written = records(&world.state);
    assert!(written.iter().all(|record| record.len() <= 256 * 1024 + 1));
    assert!(written.iter().any(|record| record[0] == b'+'));
    let restored = restore(&written).expect("valid snapshot");
    let long = key(Kind::EndpointSlice, "default", "long");
    assert_eq!(restored.get(&long), world.state.get(&long));
    assert!(matches!(restored.get(&long), Some(Object::EndpointSlice(_))));
}

#[test]
fn many_binds_and_names_are_grouped() {
    let mut world = World::new();
    let endpoints: Vec<_> = (0..300)
        .map(|number| json!({"hostname": format!("n{number}.test"), "port": 1}))
        .collect();
    world.create(backend("b", json!(endpoints)));
    for number in 0..300 {
        world.resolve(&format!("n{number}.test"), &["10.0.0.1"]);
    }
    for (name, first) in [("g", 1), ("h", 65), ("i", 129)] {
        let listeners: Vec<_> = (first..first + 64).map(|port| tcp(&format!("l{port}"), port)).collect();
        world.create(gateway(name, json!(listeners)));
    }
    for port in 1..193 {
        world.report(1, socket(port), Some(BindResult::Bound));
    }
    let restored = restore(&records(&world.state)).expect("valid snapshot");
    assert_eq!(records(&restored), records(&world.state));
    assert_eq!(restored.node(NodeId(1)).map(|node| node.binds.len()), Some(192));
}

#[test]
fn corrupt_snapshot_is_rejected() {
    let whole = records(&world().state);
    let problem = |records: &[Vec<u8>]| match restore(records) {
        Ok(_) => panic!("a corrupt snapshot was accepted"),
        Err(error) => error.to_string(),
    };
    assert!(problem(&[]).contains("there is no header"));
    assert!(problem(&whole[1..]).contains("a header must come first"));
    assert!(problem(&whole[..whole.len() - 1]).contains("pools"));
    let twice = [whole.clone(), whole.clone()].concat();
    assert!(problem(&twice).contains("second header"));
    let mut cut = whole.clone();
    cut[3].truncate(20);
    assert!(problem(&cut).starts_with("snapshot record 3: "));
    cut[3].clear();
    assert!(problem(&cut).contains("empty"));
    cut[3] = b"?{}".to_vec();
    assert!(problem(&cut).contains("0x3f"));
    let mut continued = whole.clone();
    let last = continued.len() - 1;
    continued[last][0] = b'+';
    assert!(problem(&continued).contains("is continued"));
    let text = String::from_utf8(whole[0].clone()).expect("JSON");
    for (from, to, expected) in [
        (
            "\"version\":10",
            "\"version\":11,\"more\":true",
            "version 11, this binary reads up to version 10",
        ),
        ("\"version\":10", "\"version\":2", "version 2, which no release wrote"),
        (
            "\"level\":13",
            "\"level\":14",
            "level 14, this binary supports levels 6 to 13",
        ),
        (
            "\"level\":13",
            "\"level\":5",
            "level 5, this binary supports levels 6 to 13",
        ),
    ] {
        let mut records = whole.clone();
        records[0] = text.replace(from, to).into_bytes();
        let message = problem(&records);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn empty_state_round_trips() {
    let restored = restore(&records(&State::default())).expect("an empty state");
    assert!(!restored.is_initialised());
    assert_eq!(restored.object_count(), 0);
    let object = object(service("s", 1));
    assert!(restored.get(&object.key()).is_none());
}
