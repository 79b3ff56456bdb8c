mod provisional;

use guideway_resources::kind::Kind;
use serde_json::{Value, json};

use crate::command::{Command, Part};
use crate::fixture::{World, backend, deletion, gateway, namespace, object, refused, replacement, route, tcp};
use crate::history::{Action, Author, History};
use crate::outcome::Outcome;
use crate::state::State;

fn by_jane(command: Command) -> Command {
    Command::Authored {
        author: Author {
            user: "jane".to_owned(),
            impersonator: None,
        },
        rollback_to: None,
        command: Box::new(command),
    }
}

fn write(world: &mut World, command: Command) {
    let outcome = world.apply(by_jane(command));
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

fn create(world: &mut World, json: Value) {
    let command = world.creation(json);
    write(world, command);
}

fn config_map(namespace: &str, name: &str, value: &str) -> Value {
    json!({"kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": {"key": value}})
}

fn changes(world: &World) -> Vec<Vec<(Kind, Action)>> {
    let revisions = world.state.history().revisions();
    revisions
        .map(|revision| revision.changes.iter().map(|one| (one.key.kind, one.action)).collect())
        .collect()
}

#[test]
fn only_configuration_changes_create_revisions() {
    let mut world = World::new();
    let endpoints = json!([{"ip": "10.0.0.1", "port": 80}]);
    create(&mut world, gateway("g", json!([tcp("pg", 5432)])));
    // Also changes the Gateway's status.
    create(&mut world, route("r", "g", json!([{"name": "s", "port": 80}])));
    write(&mut world, replacement(gateway("g", json!([tcp("pg", 5432)]))));
    refused(world.apply(by_jane(deletion(Kind::Backend, "default", "missing"))));
    world.create(backend("without-author", endpoints.clone()));
    let mut mirrored = object(backend("mirrored", endpoints));
    let labels = &mut mirrored.meta_mut().labels;
    labels.insert("guideway.dev/kubernetes-source".to_owned(), "prod".to_owned());
    assert!(!crate::history::is_recorded(&mirrored));
    let status = Command::Replace {
        object: object(gateway("g", json!([tcp("pg", 1)]))),
        part: Part::Status,
        expected: None,
        uid: None,
    };
    write(&mut world, status);
    let expected = [[(Kind::Gateway, Action::Created)], [(Kind::TcpRoute, Action::Created)]];
    assert_eq!(changes(&world), expected);
}

#[test]
fn generated_objects_and_floating_addresses_are_not_recorded() {
    let mut world = World::new();
    let pool = json!({"addresses": ["198.51.100.10"], "announce": "None"});
    create(
        &mut world,
        json!({"kind": "IPAddressPool", "metadata": {"name": "p"}, "spec": pool}),
    );
    let service = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
    create(
        &mut world,
        json!({"kind": "Service", "metadata": {"name": "s"}, "spec": service}),
    );
    for kind in [Kind::Gateway, Kind::FloatingAddress] {
        assert_eq!(world.state.list(kind, None, None).count(), 1, "{kind:?}");
    }
    assert_eq!(changes(&world)[1], [(Kind::Service, Action::Created)]);
}

#[test]
fn history_is_bounded_and_survives_snapshot() {
    let mut world = World::new();
    create(&mut world, config_map("default", "c", "first"));
    for round in 0..History::REVISIONS_KEPT + 4 {
        write(&mut world, replacement(config_map("default", "c", &round.to_string())));
    }
    let history = world.state.history();
    assert_eq!(history.revisions().count(), History::REVISIONS_KEPT);
    assert_eq!(history.restorable(), 5..=1005);
    assert!(history.get(5).is_none() && history.get(6).is_some());

    let records: Vec<Vec<u8>> = world.state.snapshot_records().collect();
    let loaded = State::from_snapshot_records(records.iter().map(Vec::as_slice)).expect("a snapshot");
    assert!(loaded.history().revisions().eq(history.revisions()));
    assert_eq!(loaded.history().bytes(), history.bytes());
}

#[test]
fn oversized_revision_is_truncated() {
    let mut world = World::new();
    let large = |round: usize| format!("{round}{}", "x".repeat(900_000));
    create(&mut world, namespace("shop", json!({})));
    create(&mut world, config_map("shop", "c", ""));
    for round in 0..12 {
        write(&mut world, replacement(config_map("shop", "c", &large(round))));
        assert!(world.state.history().bytes() <= History::BYTES_KEPT);
    }
    assert_eq!(world.state.history().restorable(), 5..=14);

    for round in 0..10 {
        create(&mut world, config_map("shop", &format!("c{round}"), &large(round)));
    }
    write(&mut world, deletion(Kind::Namespace, "", "shop"));
    let history = world.state.history();
    let revision = history.get(25).expect("the deletion");
    assert_eq!((revision.truncated, revision.changes.len()), (true, 12));
    assert_eq!(history.restorable(), 25..=25);
    assert!(history.bytes() < 10_000, "{}", history.bytes());
}
