//! The oldest ListenerSets get a Gateway's listener slots (GEP-1713), regardless of write history.

use std::collections::BTreeMap;

use guideway_plan::node::SocketKey;
use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::oracle::check_derived;
use crate::command::Command;
use crate::fixture::{World, gateway, key, listener_set, replacement, summary, tcp};
use crate::plan::compile;
use crate::state::State;

/// Listeners of the Gateway itself.
const GATEWAY_LISTENERS: usize = 30;
/// Enough sets to exceed the listener limit when most are large.
const SETS: usize = 22;

fn open_gateway() -> Value {
    let own: Vec<Value> = (0..GATEWAY_LISTENERS)
        .map(|number| tcp(&format!("own{number}"), port(SETS, number)))
        .collect();
    let mut json = gateway("g", own.into());
    json["spec"]["allowedListeners"] = json!({"namespaces": {"from": "Same"}});
    json
}

fn set(number: usize, size: usize) -> Value {
    let listeners: Vec<Value> = (0..size)
        .map(|index| tcp(&format!("l{index}"), port(number, index)))
        .collect();
    listener_set(&format!("x{number:02}"), "g", listeners.into())
}

/// No two listeners want the same port.
fn port(set: usize, index: usize) -> u16 {
    u16::try_from(1 + set * 64 + index).expect("value in range")
}

fn any_size() -> impl Strategy<Value = usize> {
    prop_oneof![1 => Just(1_usize), 2 => 40_usize..=64, 2 => Just(64)]
}

/// For each set, the names of its listeners that are accepted.
fn accepted(state: &State) -> BTreeMap<String, Vec<String>> {
    let sets = state.list(Kind::ListenerSet, None, None);
    let sets = sets.filter_map(|object| match object {
        Object::ListenerSet(set) => Some(set),
        _ => None,
    });
    sets.map(|set| {
        let accepted = set.status.listeners.iter().filter(|listener| {
            let accepted = &summary(&listener.conditions)[0];
            assert!(
                ["Accepted=True/Accepted", "Accepted=False/TooManyListeners"].contains(&accepted.as_str()),
                "{accepted}"
            );
            accepted == "Accepted=True/Accepted"
        });
        let names = accepted.map(|listener| listener.name.clone()).collect();
        (set.metadata.name.clone(), names)
    })
    .collect()
}

/// The accepted listeners according to the specification.
fn expected(state: &State) -> BTreeMap<String, Vec<String>> {
    let mut sets: Vec<_> = state
        .list(Kind::ListenerSet, None, None)
        .filter_map(|object| match object {
            Object::ListenerSet(set) => Some(set),
            _ => None,
        })
        .collect();
    sets.sort_by_key(|set| {
        let meta = &set.metadata;
        (meta.creation_timestamp, meta.namespace.clone(), meta.name.clone())
    });
    let exists = state.get(&key(Kind::Gateway, "default", "g")).is_some();
    let merged = sets.iter().flat_map(|set| {
        let listeners = set.spec.listeners.iter();
        listeners.map(|listener| (set.metadata.name.clone(), listener.name.clone()))
    });
    let mut expected: BTreeMap<String, Vec<String>> =
        sets.iter().map(|set| (set.metadata.name.clone(), Vec::new())).collect();
    for (set, listener) in merged.take(if exists {
        State::MERGED_LISTENERS - GATEWAY_LISTENERS
    } else {
        0
    }) {
        expected.entry(set).or_default().push(listener);
    }
    expected
}

fn check(state: &State) {
    let expected = expected(state);
    if state.get(&key(Kind::Gateway, "default", "g")).is_some() {
        assert_eq!(accepted(state), expected);
    }
    let placed: usize = expected.values().map(Vec::len).sum();
    let served = compile(state, None).listeners.len();
    let gateways = state.list(Kind::Gateway, None, None).count();
    assert_eq!(served, placed + gateways * GATEWAY_LISTENERS);
    let wanted: usize = state
        .list(Kind::ListenerSet, None, None)
        .map(|object| match object {
            Object::ListenerSet(set) => set.spec.listeners.len(),
            _ => 0,
        })
        .sum();
    assert_eq!(
        state.listeners_beyond(),
        if gateways == 0 { 0 } else { wanted - placed }
    );
}

/// A change to a ListenerSet or the Gateway.
#[derive(Clone, Debug)]
enum Change {
    Put { number: usize, size: usize },
    Delete { number: usize },
    Gateway,
}

fn any_change() -> impl Strategy<Value = Change> {
    prop_oneof![
        8 => (0..SETS, any_size()).prop_map(|(number, size)| Change::Put { number, size }),
        3 => (0..SETS).prop_map(|number| Change::Delete { number }),
        1 => Just(Change::Gateway),
    ]
}

fn delete(world: &mut World, kind: Kind, name: &str) -> bool {
    let exists = world.state.get(&key(kind, "default", name)).is_some();
    if exists {
        world.delete(kind, "default", name);
    }
    exists
}

fn make(world: &mut World, change: Change, same_second: bool) {
    let command = match change {
        Change::Put { number, size } => {
            let json = set(number, size);
            let exists = world
                .state
                .get(&key(Kind::ListenerSet, "default", &format!("x{number:02}")))
                .is_some();
            if exists {
                replacement(json)
            } else {
                world.creation(json)
            }
        }
        Change::Delete { number } => {
            delete(world, Kind::ListenerSet, &format!("x{number:02}"));
            return;
        }
        Change::Gateway => {
            if delete(world, Kind::Gateway, "g") {
                return;
            }
            world.creation(open_gateway())
        }
    };
    if same_second {
        world.apply_in_same_second(command);
    } else {
        world.apply(command);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn oldest_sets_get_listener_slots(
        sizes in prop::collection::vec(any_size(), SETS),
        changes in prop::collection::vec((any_change(), any::<bool>()), 1..24),
    ) {
        let mut world = World::new();
        world.create(open_gateway());
        for (number, size) in sizes.into_iter().enumerate() {
            make(&mut world, Change::Put { number, size }, number % 3 == 1);
        }
        check(&world.state);
        for (change, same_second) in changes {
            make(&mut world, change, same_second);
            check(&world.state);
        }
        check_derived(&world.state, world.state.time());
    }

    #[test]
    fn same_second_write_order_is_irrelevant(
        sizes in prop::collection::vec(any_size(), SETS),
        order in Just((0..=SETS).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let commands = |world: &mut World| -> Vec<Command> {
            let sets = sizes.iter().enumerate().map(|(number, size)| set(number, *size));
            let all = sets.chain([open_gateway()]);
            all.map(|json| world.creation(json)).collect()
        };
        let (mut straight, mut shuffled) = (World::new(), World::new());
        for command in commands(&mut straight) {
            straight.apply_in_same_second(command);
        }
        let commands = commands(&mut shuffled);
        for index in order {
            shuffled.apply_in_same_second(commands[index].clone());
        }
        prop_assert_eq!(accepted(&straight.state), accepted(&shuffled.state));
        let served = |world: &World| -> Vec<SocketKey> {
            let plan = compile(&world.state, None);
            plan.listeners.iter().map(|listener| listener.socket).collect()
        };
        prop_assert_eq!(served(&straight), served(&shuffled));
        check(&shuffled.state);
    }
}
