//! The cluster level: it rises only by `Finalize`, and keeps older binaries out afterwards.

use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::level;
use guideway_resources::meta::UnixMillis;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, facts_at, gateway, init_cluster_at, refused, route, secret, terminate};
use crate::outcome::{Outcome, Refusal};
use crate::state::State;

const FINALIZE: Command = Command::Finalize { level: level::CURRENT };

/// Nodes `a` and `b` at the level of the last release.
fn released() -> World {
    let mut world = World::at_level(level::PREVIOUS);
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
    assert_eq!(World::new().state.level(), level::CURRENT);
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
    for (node, name, level) in [
        (1, "a", level::CURRENT),
        (2, "b", level::CURRENT),
        (2, "b", level::PREVIOUS),
    ] {
        assert_eq!(restart(&mut world, node, name, level), Outcome::Done);
        assert_eq!(world.state.level(), level::PREVIOUS);
    }
    assert_eq!(world.apply(Command::RemoveNode { node: NodeId(2) }), Outcome::Done);
    assert_eq!(world.state.level(), level::PREVIOUS);
    assert!(snapshot_header(&world).contains("\"version\":9,"));
}

#[test]
fn finalize_needs_all_members_upgraded() {
    let mut world = released();
    restart(&mut world, 1, "a", level::CURRENT);
    assert_eq!(world.state.check_level(&FINALIZE), Err(too_old("b", level::CURRENT)));
    assert_eq!(
        world.state.check_level(&Command::Together(vec![FINALIZE])),
        Err(Refusal::Together {
            place: 0,
            refusal: Box::new(too_old("b", level::CURRENT))
        })
    );
    restart(&mut world, 2, "b", level::CURRENT);
    let incarnation = world.state.node(NodeId(2)).and_then(|record| record.incarnation);
    world.node_down(2, incarnation.expect("it has started").0);
    assert_eq!(
        world.state.check_level(&FINALIZE),
        Err(Refusal::NodeNotLive("b".to_owned()))
    );
    restart(&mut world, 2, "b", level::CURRENT);
    assert_eq!(world.state.check_level(&FINALIZE), Ok(()));
    assert_eq!(world.apply(FINALIZE), Outcome::Done);
    assert_eq!(world.state.level(), level::CURRENT);
    assert!(snapshot_header(&world).contains("\"version\":10,"));
}

#[test]
fn a_cluster_that_is_too_old_only_tracks_its_members_and_finalizes() {
    for old in level::OLDEST..level::PREVIOUS {
        let mut world = World::at_level(old);
        world.add_node("b");
        world.node_down(2, 1);
        let write = world.creation(secret("key"));
        let too_low = Refusal::LevelTooLow {
            needed: level::PREVIOUS,
            level: old,
        };
        assert_eq!(world.state.check_level(&write), Err(too_low));
        assert_eq!(
            world.state.check_level(&Command::RemoveNode { node: NodeId(2) }),
            Ok(())
        );
        assert_eq!(world.state.check_level(&FINALIZE), Err(too_old("a", level::CURRENT)));

        // Neither node has reported a new binary, and one is down.
        let migration = Command::Finalize { level: level::PREVIOUS };
        assert_eq!(world.state.check_level(&migration), Ok(()));
        world.apply(migration);
        assert_eq!(world.state.check_level(&write), Ok(()));
    }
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
    assert_eq!(world.apply(FINALIZE), Outcome::Done);
    assert_eq!(world.listener("edge", "mqtt").attached_routes, 1);
}

#[test]
fn level_never_decreases() {
    let mut world = World::new();
    assert_eq!(world.apply(Command::Finalize { level: 6 }), Outcome::Done);
    assert_eq!(world.state.level(), level::CURRENT);
}

#[test]
fn old_binary_is_refused_after_finalize() {
    let mut world = World::new();
    for level in level::OLDEST..level::CURRENT {
        assert_eq!(
            refused(restart(&mut world, 1, "a", level)),
            too_old("a", level::CURRENT)
        );
        let node = facts_at(level, "b");
        assert_eq!(
            refused(world.apply(Command::JoinNode { node })),
            too_old("b", level::CURRENT)
        );
    }
    assert_eq!(world.state.nodes().count(), 1);
}

#[test]
fn newest_level_names_this_version() {
    let numbers =
        |version: &str| -> Vec<u32> { version.split('.').map(|part| part.parse().expect("a number")).collect() };
    assert!(numbers(level::release(level::CURRENT).version) <= numbers(env!("CARGO_PKG_VERSION")));
}
