//! Tests the two-phase table update, with every event in every state.

use guideway_plan::node::{BindResult, Incarnation, NodeId};
use guideway_resources::kind::Kind;
use guideway_resources::meta::ConditionStatus;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, backend, deletion, gateway, key, refused, route, service, slice, tcp};
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;
use crate::state::State;

/// Nodes 1 and 2 are live; routes `r` and `q` have the endpoints `.1` and `.2`.
fn idle() -> World {
    let mut world = World::new();
    world.add_node("b");
    world.manual_prepare = true;
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    for (route_name, service_name) in [("r", "s"), ("q", "t")] {
        world.create(service(service_name, 80));
        world.create(route(route_name, "g", json!([{"name": service_name, "port": 80}])));
        world.create(slice(service_name, service_name, 80, &["10.0.0.1", "10.0.0.2"]));
    }
    world
}

/// `r` changes to `.1` and `.3`; node 1 has acknowledged that, node 2 has not.
fn preparing() -> World {
    let mut world = idle();
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.3"]));
    assert_eq!(world.prepared(1, 1), Outcome::Done);
    world
}

/// Like `preparing`, with the addition of `.4` to `r` and `q` queued.
fn waiting() -> World {
    let mut world = preparing();
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.3", "10.0.0.4"]));
    world.replace(slice("t", "t", 80, &["10.0.0.1", "10.0.0.2", "10.0.0.4"]));
    world
}

/// Summarizes the active and prepared generations, pending nodes, queued pools and grace periods.
fn generation_summary(state: &State) -> String {
    let mut stand = format!("{} active", state.active_generation());
    if let Some(prepared) = state.prepared_generation() {
        let nodes: Vec<u64> = state.preparing_nodes().iter().map(|node| node.0).collect();
        stand += &format!(", {prepared} prepared but for {nodes:?}");
    }
    if !state.pools.waiting().is_empty() {
        stand += &format!(", {} waiting", state.pools.waiting().len());
    }
    for (generation, _) in state.graces() {
        stand += &format!(", grace of {generation}");
    }
    stand
}

/// Listeners are not in tables, so a Gateway is programmed as soon as the nodes listen, and stays so while its
/// endpoints change.
#[test]
fn programmed_does_not_wait_for_generations() {
    let mut world = idle();
    let programmed = |world: &World| {
        let status = &world.gateway("g").status;
        let found = status
            .conditions
            .iter()
            .find(|condition| condition.condition_type == "Programmed");
        let found = found.expect("a condition");
        (found.status, found.reason.clone(), found.observed_generation)
    };
    let bind = |world: &mut World| {
        let sockets: Vec<_> = compile_small(&world.state, None).listeners;
        for listener in sockets {
            for node in [1, 2] {
                world.report(node, listener.socket, Some(BindResult::Bound));
            }
        }
    };
    bind(&mut world);
    let is = |generation: i64| (ConditionStatus::True, "Programmed".to_owned(), generation);
    assert_eq!(programmed(&world), is(1));
    changed(&mut world);
    assert!(world.state.prepared_generation().is_some());
    assert_eq!(programmed(&world), is(1), "all nodes still listen");
    world.replace(gateway("g", json!([tcp("pg", 5432), tcp("other", 5433)])));
    assert_eq!(programmed(&world).1, "Pending", "no node listens on the new port yet");
    bind(&mut world);
    assert_eq!(programmed(&world), is(2));
    assert!(world.state.prepared_generation().is_some(), "no node has prepared");
}

fn changed(world: &mut World) {
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.5"]));
}

fn unchanged(world: &mut World) {
    world.create(route("other", "g", json!([{"name": "s", "port": 80}])));
    world.create(backend("b", json!([{"ip": "10.0.0.9", "port": 1}])));
}

fn changed_back(world: &mut World) {
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.2"]));
    world.replace(slice("t", "t", 80, &["10.0.0.1", "10.0.0.2"]));
}

fn route_deleted(world: &mut World) {
    world.delete(Kind::TcpRoute, "default", "r");
}

fn prepared(world: &mut World) {
    assert_eq!(world.prepared(2, 1), Outcome::Done);
}

fn prepared_again(world: &mut World) {
    assert_eq!(world.prepared(1, 1), Outcome::Done);
}

fn prepared_another(world: &mut World) {
    let generation = 7;
    let (node, incarnation) = (NodeId(2), Incarnation(1));
    let outcome = world.apply(Command::Prepared {
        node,
        incarnation,
        generation,
    });
    assert_eq!(outcome, Outcome::Done);
}

fn prepared_by_stale_incarnation(world: &mut World) {
    assert_eq!(refused(world.prepared(2, 9)), Refusal::StaleIncarnation(NodeId(2)));
}

fn prepared_by_non_member(world: &mut World) {
    assert_eq!(refused(world.prepared(9, 1)), Refusal::UnknownNode(NodeId(9)));
}

fn passed_over(world: &mut World) {
    assert_eq!(world.pass_over(2), Outcome::Done);
}

fn passed_over_though_prepared(world: &mut World) {
    assert_eq!(world.pass_over(1), Outcome::Done);
}

fn down(world: &mut World) {
    assert_eq!(world.node_down(2, 1), Outcome::Done);
}

fn prepared_one_down(world: &mut World) {
    assert_eq!(world.node_down(1, 1), Outcome::Done);
}

fn all_down(world: &mut World) {
    prepared_one_down(world);
    down(world);
}

fn back_again(world: &mut World) {
    world.node_up(2, 1, "b");
}

fn restarted(world: &mut World) {
    world.node_up(2, 2, "b");
}

fn prepared_one_restarted(world: &mut World) {
    world.node_up(1, 2, "a");
}

fn joined(world: &mut World) {
    world.add_node("c");
}

fn removed(world: &mut World) {
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(2) }), Outcome::Done);
}

fn expired(world: &mut World) {
    world.wait(100);
    assert_eq!(world.expire(), Outcome::Done);
}

/// An event, and the expected summary when it is applied to `idle`, `preparing` and `waiting`.
type Row = (&'static str, fn(&mut World), [&'static str; 3]);

const IDLE: &str = "0 active";
const PREPARING: &str = "0 active, 1 prepared but for [2]";
const WAITING: &str = "0 active, 1 prepared but for [2], 2 waiting";

const TABLE: [Row; 20] = [
    (
        "changed",
        changed,
        [
            "0 active, 1 prepared but for [1, 2]",
            "0 active, 1 prepared but for [2], 1 waiting",
            WAITING,
        ],
    ),
    ("unchanged", unchanged, [IDLE, PREPARING, WAITING]),
    (
        "changed back",
        changed_back,
        [
            IDLE,
            "0 active, 1 prepared but for [2], 1 waiting",
            "0 active, 1 prepared but for [2], 1 waiting",
        ],
    ),
    (
        "route deleted",
        route_deleted,
        [IDLE, PREPARING, "0 active, 1 prepared but for [2], 1 waiting"],
    ),
    (
        "prepared",
        prepared,
        [IDLE, "1 active", "1 active, 2 prepared but for [1, 2]"],
    ),
    ("prepared again", prepared_again, [IDLE, PREPARING, WAITING]),
    ("prepared another", prepared_another, [IDLE, PREPARING, WAITING]),
    (
        "prepared by a start before",
        prepared_by_stale_incarnation,
        [IDLE, PREPARING, WAITING],
    ),
    (
        "prepared by a stranger",
        prepared_by_non_member,
        [IDLE, PREPARING, WAITING],
    ),
    (
        "passed over",
        passed_over,
        [
            IDLE,
            "1 active, grace of 0",
            "1 active, 2 prepared but for [1, 2], grace of 0",
        ],
    ),
    (
        "passed over though prepared",
        passed_over_though_prepared,
        [IDLE, PREPARING, WAITING],
    ),
    (
        "down",
        down,
        [
            "0 active, grace of 0",
            "1 active, grace of 0",
            "1 active, 2 prepared but for [1], grace of 0",
        ],
    ),
    (
        "prepared one down",
        prepared_one_down,
        [
            "0 active, grace of 0",
            "0 active, 1 prepared but for [2], grace of 0",
            "0 active, 1 prepared but for [2], 2 waiting, grace of 0",
        ],
    ),
    (
        "all down",
        all_down,
        ["0 active, grace of 0", "1 active, grace of 0", "2 active, grace of 0"],
    ),
    ("back again", back_again, [IDLE, PREPARING, WAITING]),
    (
        "restarted",
        restarted,
        [
            "0 active, grace of 0",
            "0 active, 1 prepared but for [2], grace of 0",
            "0 active, 1 prepared but for [2], 2 waiting, grace of 0",
        ],
    ),
    (
        "prepared one restarted",
        prepared_one_restarted,
        [
            "0 active, grace of 0",
            "0 active, 1 prepared but for [1, 2], grace of 0",
            "0 active, 1 prepared but for [1, 2], 2 waiting, grace of 0",
        ],
    ),
    (
        "joined",
        joined,
        [
            IDLE,
            "0 active, 1 prepared but for [2, 3]",
            "0 active, 1 prepared but for [2, 3], 2 waiting",
        ],
    ),
    (
        "removed",
        removed,
        [
            "0 active, grace of 0",
            "1 active, grace of 0",
            "1 active, 2 prepared but for [1], grace of 0",
        ],
    ),
    ("expired", expired, [IDLE, PREPARING, WAITING]),
];

#[test]
fn every_event_in_every_state() {
    let states: [fn() -> World; 3] = [idle, preparing, waiting];
    for (event, happen, expected) in TABLE {
        for ((state, before), expected) in states.into_iter().zip([IDLE, PREPARING, WAITING]).zip(expected) {
            let mut world = state();
            assert_eq!(generation_summary(&world.state), before);
            happen(&mut world);
            assert_eq!(generation_summary(&world.state), expected, "{event}, {before}");
        }
    }
}

#[test]
fn skipped_node_must_prepare_after_restart() {
    let mut world = preparing();
    world.add_node("c");
    passed_over(&mut world);
    assert_eq!(
        generation_summary(&world.state),
        "0 active, 1 prepared but for [3], grace of 0"
    );
    world.node_up(2, 2, "b");
    assert_eq!(
        generation_summary(&world.state),
        "0 active, 1 prepared but for [2, 3], grace of 0"
    );
    assert_eq!(world.prepared(3, 1), Outcome::Done);
    assert_eq!(world.prepared(2, 2), Outcome::Done);
    assert_eq!(generation_summary(&world.state), "1 active, grace of 0");
}

#[test]
fn pool_without_endpoints_changes_at_once() {
    let mut world = idle();
    world.replace(slice("s", "s", 80, &[]));
    assert_eq!(generation_summary(&world.state), "0 active, 1 prepared but for [1, 2]");
    world.prepare();
    assert_eq!(generation_summary(&world.state), "1 active");
    world.replace(slice("s", "s", 80, &["10.0.0.7"]));
    assert_eq!(generation_summary(&world.state), "1 active");
    let record = world.state.pool(&key(Kind::TcpRoute, "default", "r")).expect("a pool");
    assert_eq!((record.active.len(), record.since), (1, 1));
}

#[test]
fn pool_numbers_are_never_reused() {
    let mut world = idle();
    let number = |world: &World, name| world.state.pool_number(&key(Kind::TcpRoute, "default", name));
    let first = number(&world, "r").expect("a number");
    assert_eq!(
        world.state.pool_route(first),
        Some((key(Kind::TcpRoute, "default", "r"), 0))
    );
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.3"]));
    world.replace(route("r", "g", json!([{"name": "t", "port": 80}])));
    assert_eq!(number(&world, "r"), Some(first), "it stays the same through edits");
    world.apply(deletion(Kind::TcpRoute, "default", "r"));
    assert_eq!((world.state.pool_route(first), number(&world, "r")), (None, None));
    world.create(route("r", "g", json!([{"name": "s", "port": 80}])));
    assert!(number(&world, "r") > Some(first));
    // The deleted route's prepared list was removed with it.
    world.prepare();
    assert_eq!(generation_summary(&world.state), "1 active");
}

#[test]
fn oldest_grace_period_is_evicted() {
    let mut world = idle();
    world.manual_prepare = false;
    for number in 0..6_u8 {
        world.node_up(2, u64::from(number) + 2, "b");
        world.replace(slice("s", "s", 80, &["10.0.0.1", &format!("10.0.1.{number}")]));
    }
    assert_eq!(
        generation_summary(&world.state),
        "6 active, grace of 5, grace of 4, grace of 3, grace of 2"
    );
    assert_eq!(world.state.graces_dropped(), 2);
    let past = |world: &World| {
        let record = world.state.pool(&key(Kind::TcpRoute, "default", "r")).expect("a pool");
        record.past.iter().map(|past| past.since).collect::<Vec<_>>()
    };
    assert_eq!(past(&world), [2, 3, 4, 5]);
    // Another node is lost at the active generation, and then the older grace periods expire.
    world.wait(50);
    world.node_up(2, 9, "b");
    assert_eq!(past(&world), [3, 4, 5], "the oldest of five was dropped");
    world.wait(20);
    world.expire();
    assert_eq!(generation_summary(&world.state), "6 active, grace of 6");
    assert_eq!(past(&world), [0; 0]);
    world.wait(60);
    world.expire();
    assert_eq!(generation_summary(&world.state), "6 active");
    assert_eq!(world.state.next_expiry(), None);
}

#[test]
fn lost_lagging_node_uses_its_old_tables() {
    let mut world = preparing();
    assert_eq!(world.pass_over(2), Outcome::Done);
    assert_eq!(generation_summary(&world.state), "1 active, grace of 0");
    assert!(world.state.is_behind(NodeId(2), Incarnation(1)));
    assert_eq!(world.node_down(2, 1), Outcome::Done);
    assert_eq!(generation_summary(&world.state), "1 active, grace of 0");
    assert!(
        !world.state.is_behind(NodeId(2), Incarnation(1)),
        "a lost node is no longer lagging"
    );
}

#[test]
fn lagging_node_tables_are_retained() {
    let lists = |world: &World| {
        let route = key(Kind::TcpRoute, "default", "r");
        world.state.pool(&route).map(|record| record.past.len())
    };
    let mut world = preparing();
    world.pass_over(2);
    // Its grace period expires before it has caught up.
    world.wait(120);
    world.expire();
    assert_eq!(
        (generation_summary(&world.state), lists(&world)),
        ("1 active".to_owned(), Some(1))
    );
    let mut other = preparing();
    other.state = world.state.clone();
    world.wait(1);
    world.node_down(2, 1);
    assert_eq!(generation_summary(&world.state), "1 active, grace of 0");
    let record = world.state.pool(&key(Kind::TcpRoute, "default", "r")).expect("a pool");
    assert_eq!(world.state.past_phases(record).len(), 1, "its flows use its old table");
    other.apply(Command::Prepared {
        node: NodeId(2),
        incarnation: Incarnation(1),
        generation: 1,
    });
    assert_eq!(lists(&other), Some(0));
}

#[test]
fn caught_up_node_uses_active_tables() {
    let mut world = preparing();
    world.pass_over(2);
    let (node, incarnation) = (NodeId(2), Incarnation(1));
    let prepared = |generation| Command::Prepared {
        node,
        incarnation,
        generation,
    };
    world.apply(prepared(0));
    assert!(
        world.state.is_behind(node, incarnation),
        "an old acknowledgement is not a catch-up"
    );
    world.apply(prepared(1));
    assert!(!world.state.is_behind(node, incarnation));
    world.node_down(2, 1);
    assert_eq!(generation_summary(&world.state), "1 active, grace of 1, grace of 0");
}

#[test]
fn old_tables_are_released_per_node() {
    let mut world = preparing();
    world.pass_over(2);
    world.wait(120);
    world.expire();
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.4"]));
    world.prepared(2, 1);
    world.pass_over(1);
    assert_eq!(generation_summary(&world.state), "2 active, grace of 1");
    let record = world.state.pool(&key(Kind::TcpRoute, "default", "r")).expect("a pool");
    assert_eq!(record.past.iter().map(|past| past.through).collect::<Vec<_>>(), [1]);
}

#[test]
fn preparing_next_generation_counts_as_catch_up() {
    let mut world = preparing();
    world.pass_over(2);
    world.replace(slice("s", "s", 80, &["10.0.0.1", "10.0.0.4"]));
    world.prepared(1, 1);
    world.prepared(2, 1);
    assert!(!world.state.is_behind(NodeId(2), Incarnation(1)));
    assert_eq!(world.state.active_generation(), 2);
}
