//! Tests atomic command batches.

use guideway_resources::kind::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::Object;
use proptest::prelude::*;
use serde_json::json;

use super::strategies::{compatible_steps, writes_together};
use crate::command::{Command, Part, Proposal};
use crate::fixture::{World, backend, deletion, gateway, key, namespace, refused, replacement, route, stored, tcp};
use crate::outcome::{Outcome, Refusal};
use crate::state::State;

fn endpoint(last: u8) -> serde_json::Value {
    json!([{"ip": format!("10.0.0.{last}"), "port": 80}])
}

fn to_backend(name: &str) -> serde_json::Value {
    json!([{"group": "guideway.dev", "kind": "Backend", "name": name}])
}

#[test]
fn batch_allows_dependencies_and_coalesces_changes() {
    let mut world = World::new();
    let mut service = backend("b", endpoint(1));
    service["metadata"]["namespace"] = json!("shop");
    let commands = [
        namespace("shop", json!({})),
        service,
        gateway("g", json!([tcp("pg", 5432)])),
        route("r", "g", to_backend("b")),
    ];
    let commands = commands.map(|json| world.creation(json));
    let before = world.state.revision();
    let outcome = world.apply(Command::Together(commands.to_vec()));
    let Outcome::Together(outcomes) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(outcomes.len(), 4);
    for outcome in outcomes {
        let object = stored(outcome);
        // The route changes the status of its Gateway, which was written before it.
        assert_eq!(world.state.get(&object.key()), Some(&object));
    }
    assert_eq!(world.state.revision(), before + 4);
}

#[test]
fn refusal_rolls_back_and_reports_index() {
    let mut world = World::new();
    let kept = world.create(backend("kept", endpoint(1)));
    let commands = vec![
        world.creation(backend("fresh", endpoint(2))),
        replacement(backend("kept", endpoint(3))),
        deletion(Kind::Namespace, "", "default"),
    ];
    let before = world.state.clone();
    let refusal = refused(world.apply(Command::Together(commands)));
    let Refusal::Together { place: 2, refusal } = refusal else {
        panic!("{refusal:?}");
    };
    assert!(matches!(*refusal, Refusal::Forbidden { .. }), "{refusal:?}");
    assert_eq!(world.state.get(&kept.key()), Some(&kept));
    assert_eq!(world.state.get(&key(Kind::Backend, "default", "fresh")), None);
    assert_eq!(world.state.revision(), before.revision());
    assert_eq!(world.state.index(), before.index());
}

#[test]
fn preconditions_use_versions_before_batch() {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    let seen = world.create(route("r", "g", to_backend("b")));
    // Creating the backend changes the route's status.
    let behind = world.creation(backend("b", endpoint(1)));
    let expecting = |expected| Command::Replace {
        object: seen.clone(),
        part: Part::Main,
        expected,
        uid: None,
    };
    let version = seen.meta().resource_version;
    let late = Command::Together(vec![behind.clone(), expecting(Some(version - 1))]);
    assert!(matches!(refused(world.apply(late)), Refusal::Together { place: 1, .. }));
    let outcome = world.apply(Command::Together(vec![behind, expecting(Some(version))]));
    assert!(matches!(outcome, Outcome::Together(_)), "{outcome:?}");
}

#[test]
fn tables_change_in_one_generation() {
    let mut world = World::new();
    world.create(gateway("g", json!([tcp("pg", 5432), tcp("my", 3306)])));
    for name in ["one", "two"] {
        world.create(backend(name, endpoint(1)));
        world.create(route(name, "g", to_backend(name)));
    }
    let before = world.state.active_generation();
    let commands = ["one", "two"].map(|name| replacement(backend(name, endpoint(2))));
    world.apply(Command::Together(commands.to_vec()));
    assert_eq!(world.state.active_generation(), before + 1);
}

/// Every object, without its `resourceVersion`.
fn uncounted(state: &State) -> Vec<Object> {
    let objects = state.objects().values().cloned();
    let uncounted = objects.map(|mut object| {
        object.meta_mut().resource_version = 0;
        object
    });
    uncounted.collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn batch_equals_sequential_commands_or_nothing(
        steps in compatible_steps(5, 30),
        together in writes_together(),
    ) {
        let mut time = 1_000_000_000;
        let mut state = State::default();
        for step in steps {
            let proposal = step.propose(&state, &mut time);
            state.apply(proposal);
        }
        let Command::Together(mut commands) = together else { unreachable!("the strategy generates only batches") };
        for command in &mut commands {
            // Versions differ between batched and sequential execution.
            if let Command::Replace { expected, .. } | Command::Delete { expected, .. } = command {
                *expected = None;
            }
        }
        let time = UnixMillis(time);
        let mut single = state.clone();
        let outcomes: Vec<Outcome> = commands
            .iter()
            .map(|command| single.apply(Proposal { time, command: command.clone() }))
            .collect();
        let refused = outcomes.iter().position(|outcome| matches!(outcome, Outcome::Refused(_)));
        // A batch may move a setting between policies, so their conflicts are judged after its last command.
        let is_conflict = refused.is_some_and(|place| matches!(
            &outcomes[place],
            Outcome::Refused(Refusal::Invalid { key, .. })
                if matches!(key.kind, Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy)
        ));
        let before = state.clone();
        match (state.apply(Proposal { time, command: Command::Together(commands) }), refused) {
            (Outcome::Together(done), Some(_)) if is_conflict => prop_assert_eq!(done.len(), outcomes.len()),
            (Outcome::Together(done), None) => {
                prop_assert_eq!(done.len(), outcomes.len());
                prop_assert_eq!(uncounted(&state), uncounted(&single));
            }
            (Outcome::Refused(Refusal::Together { place, .. }), Some(refused)) => {
                prop_assert!(is_conflict || place == refused, "{place} is not {refused}");
                prop_assert_eq!(state.objects(), before.objects());
                prop_assert_eq!(state.revision(), before.revision());
            }
            (outcome, refused) => prop_assert!(false, "{refused:?}: {outcome:?}"),
        }
    }
}
