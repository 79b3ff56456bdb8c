//! What DNS names stand for by agreement: who may add to it, when something goes, and what stays with what has gone.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::{Entry, Standing};
use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::naming::{Answer, NameReport};
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;
use crate::state::{Happening, State};

const NAME: &str = "db.test";

/// `r` leads to what `db.test` stands for; nodes 1, 2 and 3 are live.
fn world() -> World {
    let mut world = World::new();
    world.add_node("b");
    world.add_node("c");
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(backend("b", json!([{"hostname": "DB.test", "port": 80}])));
    let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
    world.create(route("r", "g", refs));
    world
}

fn addresses(last: &[u8]) -> Vec<IpAddr> {
    last.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect()
}

fn answer(found: &[u8], missed: &[u8]) -> Answer {
    Answer {
        found: addresses(found).into_iter().collect(),
        missed: addresses(missed).into_iter().collect(),
        problem: None,
    }
}

fn failing() -> Answer {
    Answer {
        problem: Some("no answer in time".to_owned()),
        ..Answer::default()
    }
}

/// A node reports until it has nothing more to say; how many reports that took.
fn find(world: &mut World, node: u64, answer: &Answer) -> usize {
    let answers = BTreeMap::from([(NAME.to_owned(), answer.clone())]);
    let (node, incarnation) = (NodeId(node), Incarnation(1));
    for reports in 0..4 {
        let changes = world.state.names_report(node, incarnation, &answers);
        if changes.is_empty() {
            return reports;
        }
        let command = Command::ReportNames {
            node,
            incarnation,
            changes,
        };
        assert_eq!(world.apply(command), Outcome::Done);
    }
    panic!("the node never falls silent");
}

fn known(world: &World) -> Vec<IpAddr> {
    world
        .state
        .resolved(NAME)
        .map(|known| known.to_vec())
        .unwrap_or_default()
}

fn standing(world: &World, wanted: Standing) -> Vec<IpAddr> {
    let plan = compile_small(&world.state, None);
    let pool = plan.listeners[0].service.routes()[0].pool.clone();
    let entries = pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint { address, standing, .. } if *standing == wanted => Some(address.ip()),
        _ => None,
    });
    entries.collect()
}

fn told(world: &World) -> String {
    let Some(Object::Backend(backend)) = world.state.get(&key(Kind::Backend, "default", "b")) else {
        panic!("no backend");
    };
    let conditions = &backend.status.conditions;
    let resolved = conditions
        .iter()
        .find(|condition| condition.condition_type == "ResolvedRefs");
    resolved.expect("a condition").message.clone()
}

#[test]
fn one_node_adds_and_only_all_let_go() {
    let mut world = world();
    assert_eq!(find(&mut world, 1, &answer(&[1, 2], &[])), 1);
    assert_eq!(known(&world), addresses(&[1, 2]));
    // Who finds the same, or a part of it, has nothing to say.
    assert_eq!(find(&mut world, 2, &answer(&[1, 2], &[])), 0);
    assert_eq!(find(&mut world, 3, &answer(&[1], &[])), 0);
    assert_eq!(find(&mut world, 3, &answer(&[1, 3], &[])), 1);
    assert_eq!(known(&world), addresses(&[1, 2, 3]));

    find(&mut world, 1, &answer(&[1, 3], &[2]));
    find(&mut world, 2, &answer(&[1, 3], &[2]));
    assert_eq!(known(&world), addresses(&[1, 2, 3]), "one node still finds it");
    find(&mut world, 3, &answer(&[1, 3], &[2]));
    assert_eq!(known(&world), addresses(&[1, 3]));
    assert_eq!(standing(&world, Standing::Ready), addresses(&[1, 3]));
    assert_eq!(standing(&world, Standing::Draining), addresses(&[2]));
    // The answers still say that it is missed, which is no news.
    for node in 1..=3 {
        assert_eq!(find(&mut world, node, &answer(&[1, 3], &[2])), 0);
    }
    let events = world.state.events();
    let left = events.filter_map(|event| match &event.what {
        Happening::Renamed(renaming) => Some(renaming.left.clone()),
        _ => None,
    });
    assert_eq!(left.collect::<Vec<_>>(), [vec![], vec![], addresses(&[2])]);

    // Back again, it takes new sessions.
    assert_eq!(find(&mut world, 2, &answer(&[1, 2, 3], &[])), 1);
    assert_eq!(standing(&world, Standing::Ready).len(), 3);
    assert!(standing(&world, Standing::Draining).is_empty());
}

#[test]
fn departed_addresses_are_forgotten_after_a_while() {
    let mut world = world();
    find(&mut world, 1, &answer(&[1, 2], &[]));
    for node in 1..=3 {
        find(&mut world, node, &answer(&[1], &[2]));
    }
    let next = world.state.next_expiry().expect("an end");
    assert_eq!(next.0 - world.state.time().0, 600_000);
    world.wait(599);
    world.expire();
    assert!(standing(&world, Standing::Draining).is_empty());
    assert_eq!(known(&world), addresses(&[1]));
}

#[test]
fn a_resolver_that_fails_has_no_say_and_all_that_fail_change_nothing() {
    let mut world = world();
    assert_eq!(find(&mut world, 1, &failing()), 1);
    assert_eq!(
        told(&world),
        "no address was found for db.test (node a: no answer in time)"
    );
    find(&mut world, 2, &answer(&[1, 2], &[]));
    assert_eq!(
        told(&world),
        "db.test is 10.0.0.1, 10.0.0.2 (node a: no answer in time)"
    );
    find(&mut world, 2, &answer(&[1], &[2]));
    assert_eq!(known(&world), addresses(&[1, 2]), "node c has not answered otherwise");
    find(&mut world, 3, &answer(&[1], &[2]));
    assert_eq!(known(&world), addresses(&[1]));
    for node in 2..=3 {
        find(&mut world, node, &failing());
    }
    assert_eq!(known(&world), addresses(&[1]));
    find(&mut world, 1, &answer(&[1], &[]));
    assert_eq!(
        told(&world),
        "db.test is 10.0.0.1 (node b: no answer in time; node c: no answer in time)"
    );
}

#[test]
fn what_a_lost_node_found_goes_with_it_and_the_last_address_stays() {
    let mut world = world();
    find(&mut world, 1, &answer(&[1, 2], &[]));
    for node in 1..=2 {
        find(&mut world, node, &answer(&[1], &[2]));
    }
    assert_eq!(known(&world), addresses(&[1, 2]));
    world.node_down(3, 1);
    assert_eq!(known(&world), addresses(&[1]));
    // A start that is over has no say, and the next has missed nothing yet.
    world.node_up(1, 2, "a");
    for node in 1..=3 {
        let changes = vec![(
            NAME.to_owned(),
            NameReport {
                missed: addresses(&[1]),
                ..NameReport::default()
            },
        )];
        let command = Command::ReportNames {
            node: NodeId(node),
            incarnation: Incarnation(1),
            changes,
        };
        let expected = match node {
            1 => Outcome::Refused(Refusal::StaleIncarnation(NodeId(1))),
            _ => Outcome::Done,
        };
        assert_eq!(world.apply(command), expected);
    }
    world.node_down(1, 2);
    assert_eq!(known(&world), addresses(&[1]), "the last address stays");
}

#[test]
fn a_name_has_so_many_addresses_and_a_report_so_many_names() {
    let mut world = world();
    let many: Vec<u8> = (1..=100).collect();
    assert_eq!(find(&mut world, 1, &answer(&many, &[])), 1);
    assert_eq!(known(&world), addresses(&many[..State::ADDRESSES_PER_NAME]));
    let changes = vec![(NAME.to_owned(), NameReport::default()); State::NAMES_AT_ONCE + 1];
    let command = Command::ReportNames {
        node: NodeId(1),
        incarnation: Incarnation(1),
        changes,
    };
    assert!(matches!(
        world.apply(command),
        Outcome::Refused(Refusal::TooMany { .. })
    ));
}
