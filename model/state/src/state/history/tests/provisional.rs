use guideway_resources::kind::Kind;
use serde_json::json;

use super::{config_map, create, write};
use crate::command::Command;
use crate::fixture::{World, deletion, key, namespace, refused, replacement};
use crate::history::{Author, History, Safeguards, Unconfirmed};
use crate::outcome::Refusal;
use crate::state::State;

fn within_a_minute(commands: Vec<Command>) -> Command {
    Command::Provisional {
        author: Author {
            user: "jane".to_owned(),
            impersonator: None,
        },
        safeguards: Safeguards {
            confirm_within_ms: Some(60_000),
            removed: Vec::new(),
        },
        command: Box::new(Command::Together(commands)),
    }
}

/// Revision 3 changes `a`, deletes `b` and creates `c`.
fn pending() -> World {
    let mut world = World::new();
    for name in ["a", "b"] {
        create(&mut world, config_map("default", name, "old"));
    }
    let commands = vec![
        replacement(config_map("default", "a", "new")),
        deletion(Kind::ConfigMap, "default", "b"),
        world.creation(config_map("default", "c", "new")),
    ];
    world.apply(within_a_minute(commands));
    world
}

fn values(world: &World) -> [String; 3] {
    ["a", "b", "c"].map(|name| {
        let stored = world.state.get(&key(Kind::ConfigMap, "default", name));
        let json = stored.map(|object| object.encode("v1")).unwrap_or_default();
        json["data"]["key"].as_str().unwrap_or("none").to_owned()
    })
}

fn pass_deadline(world: &mut World, revision: u64) {
    world.wait(60);
    world.apply(Command::RollBack { revision });
}

#[test]
fn rollback_waits_for_the_deadline_and_happens_once() {
    let mut world = pending();
    world.apply(Command::RollBack { revision: 3 });
    assert_eq!(values(&world), ["new", "none", "new"]);
    pass_deadline(&mut world, 3);
    pass_deadline(&mut world, 3);
    assert_eq!(values(&world), ["old", "old", "none"]);
    assert_eq!(world.state.history().latest(), 4);
    assert_eq!(
        refused(world.apply(Command::Confirm { revisions: vec![3] })),
        Refusal::NotPending(3)
    );
}

#[test]
fn confirmed_change_stays() {
    let mut world = pending();
    world.apply(Command::Confirm { revisions: vec![3] });
    pass_deadline(&mut world, 3);
    assert_eq!(values(&world), ["new", "none", "new"]);
}

#[test]
fn later_write_is_never_undone() {
    let mut world = pending();
    let later = replacement(config_map("default", "a", "later"));
    let refusal = refused(world.apply(within_a_minute(vec![later.clone()])));
    assert!(refusal.to_string().contains("guideway confirm 3"), "{refusal}");
    write(&mut world, later);
    pass_deadline(&mut world, 3);
    assert_eq!(values(&world), ["later", "old", "none"]);
}

#[test]
fn pending_revision_outlives_the_history_and_a_snapshot() {
    let mut world = pending();
    for number in 0..History::REVISIONS_KEPT {
        create(&mut world, config_map("default", &format!("other-{number}"), ""));
    }
    assert!(world.state.history().get(3).is_none());
    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    world.state = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
    pass_deadline(&mut world, 3);
    assert_eq!(values(&world), ["old", "old", "none"]);
}

#[test]
fn refused_object_is_reported_and_the_others_are_restored() {
    let mut world = World::new();
    let commands = [namespace("shop", json!({})), config_map("default", "a", "new")].map(|json| world.creation(json));
    world.apply(within_a_minute(commands.into()));
    create(&mut world, config_map("shop", "later", ""));
    pass_deadline(&mut world, 1);
    assert_eq!(values(&world)[0], "none");
    assert!(world.state.get(&key(Kind::ConfigMap, "shop", "later")).is_some());
    let unconfirmed = world.state.history().unconfirmed();
    let failure = unconfirmed.get(1).and_then(|pending| pending.failure.as_ref());
    assert!(
        failure.is_some_and(|text| text.contains("later changes")),
        "{failure:?}"
    );
    assert_eq!(unconfirmed.next_due(), None);
}

#[test]
fn pending_revisions_are_bounded() {
    let mut world = World::new();
    for number in 0..Unconfirmed::MAX_PENDING_PER_USER {
        let command = world.creation(config_map("default", &format!("map-{number}"), ""));
        world.apply(within_a_minute(vec![command]));
    }
    let command = within_a_minute(vec![world.creation(config_map("default", "a", "new"))]);
    assert!(matches!(refused(world.apply(command)), Refusal::TooMany { .. }));
    assert_eq!(values(&world)[0], "none");
}
