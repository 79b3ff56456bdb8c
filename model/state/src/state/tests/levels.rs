//! The cluster level: it rises only by `Finalize`, and keeps older binaries out afterwards.

use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::UnixMillis;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, facts_at, gateway, init_cluster_at, refused, route, secret, terminate};
use crate::outcome::{Outcome, Refusal};
use crate::state::State;

const FINALIZE: Command = Command::Finalize { level: 7 };

/// Nodes `a` and `b` at level 6.
fn released() -> World {
    let mut world = World::at_level(6);
    world.add_node("b");
    world
}

fn restart(world: &mut World, node: u64, name: &str, level: u32) -> Outcome {
    let incarnation = Incarnation(world.seconds().unsigned_abs());
    world.apply(Command::NodeUp {
        node: NodeId(node),
        incarnation,
        facts: facts_at(level, name),
    })
}

fn too_old(name: &str, needed: u32) -> Refusal {
    Refusal::NodeTooOld {
        name: name.to_owned(),
        version: "0.1.0".to_owned(),
        needed,
    }
}

fn snapshot_header(world: &World) -> String {
    String::from_utf8(world.state.snapshot_records().next().expect("a header")).expect("JSON")
}

#[test]
fn new_cluster_starts_at_newest_level() {
    assert_eq!(World::new().state.level(), State::LEVEL);
}

#[test]
fn init_refuses_unreleased_levels() {
    let mut state = State::default();
    let outcome = state.apply(crate::command::Proposal {
        time: UnixMillis(1),
        command: init_cluster_at(5),
    });
    assert_eq!(refused(outcome), too_old("a", 6));
    assert!(!state.is_initialised());
}

#[test]
fn node_changes_do_not_raise_level() {
    let mut world = released();
    for (node, name, level) in [(1, "a", 7), (2, "b", 7), (2, "b", 6)] {
        assert_eq!(restart(&mut world, node, name, level), Outcome::Done);
        assert_eq!(world.state.level(), 6);
    }
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(2) }), Outcome::Done);
    assert_eq!(world.state.level(), 6);
    assert!(snapshot_header(&world).contains("\"version\":3,"));
}

#[test]
fn finalize_needs_all_members_upgraded() {
    let mut world = released();
    restart(&mut world, 1, "a", 7);
    assert_eq!(world.state.check_level(&FINALIZE), Err(too_old("b", 7)));
    assert_eq!(
        world.state.check_level(&Command::Together(vec![FINALIZE])),
        Err(Refusal::Together {
            place: 0,
            refusal: Box::new(too_old("b", 7))
        })
    );
    restart(&mut world, 2, "b", 7);
    let incarnation = world.state.node(NodeId(2)).and_then(|record| record.incarnation);
    world.node_down(2, incarnation.expect("it has started").0);
    assert_eq!(
        world.state.check_level(&FINALIZE),
        Err(Refusal::NodeNotLive("b".to_owned()))
    );
    restart(&mut world, 2, "b", 7);
    assert_eq!(world.state.check_level(&FINALIZE), Ok(()));
    assert_eq!(world.apply(FINALIZE), Outcome::Done);
    assert_eq!(world.state.level(), 7);
    assert!(snapshot_header(&world).contains("\"version\":4,"));
}

#[test]
fn new_commands_are_refused_before_finalize() {
    let report = Command::ReportNonlocal {
        node: NodeId(1),
        incarnation: Incarnation(1),
        addresses: [].into(),
    };
    let mut world = released();
    assert_eq!(
        world.state.check_level(&report),
        Err(Refusal::LevelTooLow { needed: 7, level: 6 })
    );
    world.apply(FINALIZE);
    assert_eq!(world.state.check_level(&report), Ok(()));
}

#[test]
fn finalize_enables_previously_ignored_settings() {
    let mut world = World::at_level(6);
    world.create(secret("key"));
    world.create(gateway("edge", json!([terminate("mqtt", 8883, "a.test", "key")])));
    let mut plain = route("plain", "edge", json!([]));
    plain["spec"]["parentRefs"][0]["sectionName"] = json!("mqtt");
    world.create(plain);
    assert_eq!(world.listener("edge", "mqtt").attached_routes, 0);
    restart(&mut world, 1, "a", 7);
    assert_eq!(world.apply(FINALIZE), Outcome::Done);
    assert_eq!(world.listener("edge", "mqtt").attached_routes, 1);
}

#[test]
fn level_never_decreases() {
    let mut world = World::new();
    assert_eq!(world.apply(Command::Finalize { level: 6 }), Outcome::Done);
    assert_eq!(world.state.level(), State::LEVEL);
}

#[test]
fn old_binary_is_refused_after_finalize() {
    let mut world = World::new();
    for level in State::OLDEST_LEVEL..State::LEVEL {
        assert_eq!(refused(restart(&mut world, 1, "a", level)), too_old("a", State::LEVEL));
        let node = facts_at(level, "b");
        assert_eq!(
            refused(world.apply(Command::JoinNode { node })),
            too_old("b", State::LEVEL)
        );
    }
    assert_eq!(world.state.nodes().count(), 1);
}

#[test]
fn newest_level_names_this_version() {
    let (first, this) = (State::first_version_of(State::LEVEL), env!("CARGO_PKG_VERSION"));
    let numbers =
        |version: &str| -> Vec<u32> { version.split('.').map(|part| part.parse().expect("a number")).collect() };
    assert!(numbers(first.expect("a known level")) <= numbers(this));
    assert_eq!(State::first_version_of(6), Some("0.1.0"));
    assert_eq!(State::first_version_of(7), Some("0.2.0"));
    assert_eq!(State::first_version_of(State::LEVEL + 1), None);
}
