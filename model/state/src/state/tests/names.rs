//! Tests how DNS reports add, remove and drain addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::node::{Incarnation, NodeId};
use guideway_plan::plan::{EndpointPhase, Entry};
use guideway_resources::kind::Kind;
use guideway_resources::object::Object;
use serde_json::json;

use crate::command::Command;
use crate::fixture::{World, backend, gateway, key, route, tcp};
use crate::naming::{Answer, NameReport};
use crate::outcome::{Outcome, Refusal};
use crate::plan::tests::compile_small;
use crate::problems::{self, Severity};
use crate::state::{Happening, State};

const NAME: &str = "db.test";

/// Route `r` targets the DNS name `db.test`; nodes 1, 2 and 3 are live.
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

/// Reports a node's results until they converge, and returns the number of reports.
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
    panic!("the reports do not converge");
}

fn known(world: &World) -> Vec<IpAddr> {
    world
        .state
        .resolved(NAME)
        .map(|known| known.to_vec())
        .unwrap_or_default()
}

fn endpoint_phase(world: &World, wanted: EndpointPhase) -> Vec<IpAddr> {
    let plan = compile_small(&world.state, None);
    let pool = plan.listeners[0].service.routes()[0].pool.clone();
    let entries = pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint { address, standing, .. } if *standing == wanted => Some(address.ip()),
        _ => None,
    });
    entries.collect()
}

fn resolved_message(world: &World) -> String {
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
fn name_that_no_node_can_resolve_is_a_warning() {
    let mut world = world();
    let warnings = |world: &World| {
        let found = problems::list(&world.state, world.state.time()).into_iter();
        let stale = found.filter(|problem| problem.reason == "NameNotResolved");
        Vec::from_iter(stale.map(|problem| (problem.name, problem.severity)))
    };
    find(&mut world, 1, &answer(&[1], &[]));
    for node in 1..=3 {
        assert_eq!(warnings(&world), [], "node {node} still resolves it");
        find(&mut world, node, &failing());
    }
    assert_eq!(known(&world), addresses(&[1]));
    assert_eq!(warnings(&world), [("b".to_owned(), Severity::Warning)]);
    find(&mut world, 2, &answer(&[1], &[]));
    assert_eq!(warnings(&world), []);
}

#[test]
fn one_node_adds_but_removal_is_unanimous() {
    let mut world = world();
    assert_eq!(find(&mut world, 1, &answer(&[1, 2], &[])), 1);
    assert_eq!(known(&world), addresses(&[1, 2]));
    // A node that sees the same addresses, or a subset, reports nothing.
    assert_eq!(find(&mut world, 2, &answer(&[1, 2], &[])), 0);
    assert_eq!(find(&mut world, 3, &answer(&[1], &[])), 0);
    assert_eq!(find(&mut world, 3, &answer(&[1, 3], &[])), 1);
    assert_eq!(known(&world), addresses(&[1, 2, 3]));

    find(&mut world, 1, &answer(&[1, 3], &[2]));
    find(&mut world, 2, &answer(&[1, 3], &[2]));
    assert_eq!(known(&world), addresses(&[1, 2, 3]), "one node still finds it");
    find(&mut world, 3, &answer(&[1, 3], &[2]));
    assert_eq!(known(&world), addresses(&[1, 3]));
    assert_eq!(endpoint_phase(&world, EndpointPhase::Ready), addresses(&[1, 3]));
    assert_eq!(endpoint_phase(&world, EndpointPhase::Draining), addresses(&[2]));
    // An address that is already removed needs no further report.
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
    assert_eq!(endpoint_phase(&world, EndpointPhase::Ready).len(), 3);
    assert!(endpoint_phase(&world, EndpointPhase::Draining).is_empty());
}

#[test]
fn departed_addresses_expire() {
    let mut world = world();
    find(&mut world, 1, &answer(&[1, 2], &[]));
    for node in 1..=3 {
        find(&mut world, node, &answer(&[1], &[2]));
    }
    let next = world.state.next_expiry().expect("an expiry timer");
    assert_eq!(next.0 - world.state.time().0, 600_000);
    world.wait(599);
    world.expire();
    assert!(endpoint_phase(&world, EndpointPhase::Draining).is_empty());
    assert_eq!(known(&world), addresses(&[1]));
}

#[test]
fn failing_resolvers_do_not_vote() {
    let mut world = world();
    assert_eq!(find(&mut world, 1, &failing()), 1);
    assert_eq!(
        resolved_message(&world),
        "no address was found for db.test (node a: no answer in time)"
    );
    find(&mut world, 2, &answer(&[1, 2], &[]));
    assert_eq!(
        resolved_message(&world),
        "db.test is 10.0.0.1, 10.0.0.2 (node a: no answer in time)"
    );
    find(&mut world, 2, &answer(&[1], &[2]));
    assert_eq!(known(&world), addresses(&[1, 2]), "node c has not voted for removal");
    find(&mut world, 3, &answer(&[1], &[2]));
    assert_eq!(known(&world), addresses(&[1]));
    for node in 2..=3 {
        find(&mut world, node, &failing());
    }
    assert_eq!(known(&world), addresses(&[1]));
    find(&mut world, 1, &answer(&[1], &[]));
    assert_eq!(
        resolved_message(&world),
        "db.test is 10.0.0.1 (node b: no answer in time; node c: no answer in time)"
    );
}

#[test]
fn node_loss_recounts_but_keeps_last_address() {
    let mut world = world();
    find(&mut world, 1, &answer(&[1, 2], &[]));
    for node in 1..=2 {
        find(&mut world, node, &answer(&[1], &[2]));
    }
    assert_eq!(known(&world), addresses(&[1, 2]));
    world.node_down(3, 1);
    assert_eq!(known(&world), addresses(&[1]));
    // A restart drops the node's removal votes.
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
fn addresses_and_reports_are_bounded() {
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

#[test]
fn restricted_name_leads_to_loopback_only_with_an_exposure_policy() {
    let mut world = world();
    let (local, remote) = (IpAddr::from([127, 0, 0, 9]), IpAddr::from([10, 0, 0, 1]));
    let found = Answer {
        found: [local, remote].into(),
        ..Answer::default()
    };
    for node in 1..=3 {
        find(&mut world, node, &found);
    }
    let ready = |world: &World| endpoint_phase(world, EndpointPhase::Ready);
    assert_eq!(ready(&world), [remote, local]);

    let mut marked = backend("b", json!([{"hostname": "DB.test", "port": 80}]));
    marked["metadata"]["annotations"] = json!({"guideway.dev/no-loopback": NAME});
    world.replace(marked);
    assert_eq!(ready(&world), [remote]);
    let conditions = world.parent("r").conditions;
    assert!(
        conditions
            .iter()
            .any(|condition| condition.reason == "EndpointNotAllowed"),
        "{conditions:?}"
    );

    let allowed = json!({"endpointAddresses": ["0.0.0.0/0"]});
    world.create(json!({"kind": "ExposurePolicy", "metadata": {"name": "local"}, "spec": allowed}));
    assert_eq!(ready(&world), [remote, local]);
    world.delete(Kind::ExposurePolicy, "default", "local");
    assert_eq!(ready(&world), [remote]);
}
