//! Plans while tables change, and after nodes were lost.

use std::net::SocketAddr;

use guideway_plan::node::{NodeId, Protocol};
use guideway_plan::plan::{Choice, EndpointPhase, KeyKind, NoChoice, Plan, Pool, Why};
use serde_json::json;

use super::{compile_small, entries, pool};
use crate::command::Command;
use crate::fixture::{World, gateway, route, service, slice, tcp};

/// Nodes 1 and 2, and a route to `addresses`.
fn world(addresses: &[&str]) -> World {
    let mut world = World::new();
    world.add_node("b");
    world.manual_prepare = true;
    world.create(gateway("g", json!([tcp("pg", 5432)])));
    world.create(service("s", 80));
    world.create(route("r", "g", json!([{"name": "s", "port": 80}])));
    world.create(slice("s", "s", 80, addresses));
    world
}

fn set_endpoints(world: &mut World, addresses: &[&str]) {
    world.replace(slice("s", "s", 80, addresses));
}

/// The next plan, and how many tables were built for it.
fn next(world: &World, plan: &mut Plan) -> usize {
    let next = compile_small(&world.state, Some(plan));
    assert_eq!(
        next,
        compile_small(&world.state, None),
        "incremental and full compilation must agree"
    );
    let built = next.tables_built(Some(plan));
    *plan = next;
    built
}

fn at(address: &str) -> SocketAddr {
    address.parse().expect("an address")
}

fn endpoint_phase(pool: &Pool, address: &str) -> Option<EndpointPhase> {
    pool.endpoint_phase(pool.entry(at(address))?)
}

fn hashes() -> impl Iterator<Item = u64> {
    (0..2000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The distinct selection reasons for keys of this kind, and the number of keys that select `address`.
fn selection_reasons(pool: &Pool, kind: KeyKind, address: &str) -> (Vec<Why>, usize) {
    let choices = hashes().map(|hash| pool.choose(kind, hash, None).expect("an endpoint"));
    let choices: Vec<Choice> = choices.collect();
    let there = choices
        .iter()
        .filter(|choice| Some(choice.entry) == pool.entry(at(address)));
    let there = there.count();
    let mut selection_reasons: Vec<Why> = choices.iter().map(|choice| choice.why).collect();
    selection_reasons.sort();
    selection_reasons.dedup();
    (selection_reasons, there)
}

const OLD: &str = "10.0.0.2:80";
const NEW: &str = "10.0.0.3:80";

#[test]
fn table_is_built_at_prepare_not_activation() {
    let mut world = world(&["10.0.0.1", "10.0.0.2"]);
    let mut plan = compile_small(&world.state, None);
    assert_eq!((plan.generation, plan.prepared, plan.tables_built(None)), (0, None, 1));
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.3"]);
    assert_eq!(next(&world, &mut plan), 1);
    assert_eq!((plan.generation, plan.prepared), (0, Some(1)));
    let preparing = pool(&plan).clone();
    let phase = preparing.prepared.as_ref().expect("a prepared table");
    assert_eq!(phase.generation, 1);
    assert_eq!(
        entries(&preparing),
        [
            "10.0.0.1:80 Service/default/s",
            "10.0.0.2:80 Service/default/s",
            "10.0.0.3:80 Service/default/s"
        ]
    );
    assert_eq!(phase.entries, [0, 2]);
    assert_eq!(endpoint_phase(&preparing, OLD), Some(EndpointPhase::Leaving));
    assert_eq!(endpoint_phase(&preparing, NEW), Some(EndpointPhase::Ready));
    // A further change is queued, and builds nothing yet.
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.3", "10.0.0.4"]);
    assert_eq!(next(&world, &mut plan), 0);
    assert_eq!(endpoint_phase(pool(&plan), "10.0.0.4:80"), Some(EndpointPhase::Ready));
    world.prepare();
    assert_eq!(
        next(&world, &mut plan),
        1,
        "the next generation is prepared with the activation of this one"
    );
    assert_eq!((plan.generation, plan.prepared), (1, Some(2)));
    assert!(std::sync::Arc::ptr_eq(&pool(&plan).table, &phase.table));
    world.prepare();
    assert_eq!(next(&world, &mut plan), 0);
    assert_eq!((plan.generation, plan.prepared), (2, None));
    assert_eq!(pool(&plan).entries.len(), 3);
}

#[test]
fn removed_endpoint_is_skipped_from_commit() {
    let mut world = world(&["10.0.0.1", "10.0.0.2"]);
    let steady = compile_small(&world.state, None);
    assert_eq!(selection_reasons(pool(&steady), KeyKind::Flow, OLD).0, [Why::Table]);
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.3"]);
    let preparing = compile_small(&world.state, Some(&steady));
    let pool_now = pool(&preparing);
    for kind in [KeyKind::Relayed, KeyKind::Flow, KeyKind::Client] {
        assert_eq!(
            selection_reasons(pool_now, kind, OLD),
            (vec![Why::Table, Why::Leaving], 0)
        );
    }
    for hash in hashes() {
        let was = pool(&steady).by_tables(hash).expect("an endpoint").entry;
        let now = pool_now.by_tables(hash).expect("an endpoint");
        // Unaffected keys keep their endpoint, and the others follow the prepared table.
        if now.why == Why::Table {
            assert_eq!(now.entry, was);
        }
        let address = match &pool_now.entries[usize::from(now.entry)] {
            guideway_plan::plan::Entry::Endpoint { address, .. } => *address,
            guideway_plan::plan::Entry::Reject { .. } => panic!("unexpected rejected share"),
        };
        let is_settled = now.why == Why::Leaving || !pool_now.needs_pin(KeyKind::Flow, hash, address);
        assert!(is_settled || Some(now.entry) == pool_now.entry(at("10.0.0.1:80")));
    }
    // The pool becomes empty.
    set_endpoints(&mut world, &[]);
    let emptied = compile_small(&world.state, Some(&preparing));
    let chosen = pool(&emptied).choose(KeyKind::Relayed, 1, None);
    assert_eq!(chosen, Err(NoChoice::NoEndpoint));
}

/// For example, a database fails over while a generation still waits for a dead node.
#[test]
fn full_replacement_serves_before_its_generation() {
    let mut world = world(&["10.0.0.1"]);
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.2"]);
    set_endpoints(&mut world, &["10.0.0.3", "10.0.0.4"]);
    let plan = compile_small(&world.state, None);
    assert_eq!(
        (plan.generation, plan.prepared),
        (0, Some(1)),
        "an earlier generation is still prepared"
    );
    let (selection_reasons, there) = selection_reasons(pool(&plan), KeyKind::Relayed, NEW);
    assert_eq!(selection_reasons, [Why::Leaving]);
    assert!((800..1200).contains(&there), "{there} of 2000");
}

#[test]
fn grace_table_appears_on_change_and_expires() {
    let mut world = world(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let mut plan = compile_small(&world.state, None);
    let pins = pool(&plan).key_kind(Protocol::Udp);
    world.node_down(2, 1);
    assert_eq!(next(&world, &mut plan), 0);
    assert!(pool(&plan).past.is_empty(), "the lost node had the active table");
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.2"]);
    world.prepare();
    assert_eq!(next(&world, &mut plan), 1);
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    world.prepare();
    // The endpoints revert to those at the time of the loss.
    assert_eq!(next(&world, &mut plan), 0, "the grace table is reused");
    assert!(pool(&plan).past.is_empty());
    set_endpoints(&mut world, &["10.0.0.2", "10.0.0.3", "10.0.0.4"]);
    world.prepare();
    assert_eq!(next(&world, &mut plan), 1);
    let generations: Vec<u64> = pool(&plan).past.iter().map(|phase| phase.generation).collect();
    assert_eq!(generations, [0]);
    assert_eq!(endpoint_phase(pool(&plan), "10.0.0.1:80"), Some(EndpointPhase::Leaving));
    let (reasons, old) = selection_reasons(pool(&plan), pins, OLD);
    assert_eq!(reasons, [Why::Table, Why::Grace]);
    assert!(
        old > selection_reasons(pool(&plan), KeyKind::Relayed, OLD).1,
        "flows use the grace table"
    );
    assert_eq!(selection_reasons(pool(&plan), KeyKind::Relayed, OLD).0, [Why::Table]);
    let mut twice = world.clone();
    twice.wait(100);
    twice.apply(Command::JoinNode {
        node: crate::fixture::facts("c"),
    });
    let mut other = compile_small(&twice.state, Some(&plan));
    assert!(pool(&other).past.is_empty(), "any command expires the grace table");
    assert_eq!(next(&twice, &mut other), 0);
    // Losing a node that has the current table neither adds nor removes a grace table.
    world.node_down(1, 1);
    assert_eq!(next(&world, &mut plan), 0);
    let generations: Vec<u64> = pool(&plan).past.iter().map(|phase| phase.generation).collect();
    assert_eq!(generations, [0]);
    world.wait(60);
    world.expire();
    assert_eq!(next(&world, &mut plan), 0);
    assert_eq!(pool(&plan).entries.len(), 3);
}

#[test]
fn skipped_node_starts_grace_for_previous_table() {
    let mut world = world(&["10.0.0.1", "10.0.0.2"]);
    let mut plan = compile_small(&world.state, None);
    set_endpoints(&mut world, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    next(&world, &mut plan);
    world.prepared(1, 1);
    world.pass_over(2);
    assert_eq!(next(&world, &mut plan), 0);
    assert_eq!((plan.generation, pool(&plan).past.len()), (1, 1));
    assert!(world.state.node(NodeId(2)).is_some_and(|node| node.live));
    let (reasons, _) = selection_reasons(pool(&plan), KeyKind::Flow, NEW);
    assert_eq!(reasons, [Why::Table, Why::Grace]);
    let pinned = hashes()
        .find(|hash| pool(&plan).table.choose(*hash) == Some(2))
        .expect("a matching hash");
    let chosen = pool(&plan).choose(KeyKind::Flow, pinned, Some(at(NEW)));
    assert_eq!(chosen.map(|choice| choice.why), Ok(Why::Pin));
}

#[test]
fn rejected_share_remains_until_activation() {
    let mut world = world(&["10.0.0.1"]);
    let refs = json!([{"name": "s", "port": 80}, {"name": "t", "port": 80}]);
    world.replace(route("r", "g", refs));
    world.prepare();
    let mut plan = compile_small(&world.state, None);
    assert_eq!(
        entries(pool(&plan)),
        [
            "10.0.0.1:80 Service/default/s",
            "reject Service default/t: there is no such Service"
        ]
    );
    world.create(service("t", 80));
    world.create(slice("t", "t", 80, &["10.0.0.9"]));
    assert_eq!(next(&world, &mut plan), 1);
    assert_eq!(
        entries(pool(&plan)),
        [
            "10.0.0.1:80 Service/default/s",
            "reject Service/default/t: its endpoints are down, or being prepared",
            "10.0.0.9:80 Service/default/t"
        ]
    );
}
