//! No single node blocks an election, and nothing delays one.

use guideway_plan::health::LocalHealth;
use guideway_plan::node::{Incarnation, NodeId};

use super::{open, open_world, release, server, vote};
use crate::command::Command;
use crate::fixture::World;

/// A node's report on all three servers.
fn report(world: &mut World, node: u64, result: impl Fn(u8) -> LocalHealth) {
    let changes = (1..=3).flat_map(|last| {
        let targets = (world.state.check_targets()).filter(move |target| target.endpoint == server(last));
        targets.map(move |target| (target.clone(), last))
    });
    let changes = changes.map(|(target, last)| (target, Some(result(last)))).collect();
    world.apply_in_same_second(Command::ReportHealth {
        node: NodeId(node),
        incarnation: Incarnation(1),
        changes,
    });
}

#[test]
fn node_that_reaches_no_endpoint_abstains() {
    let mut world = open_world();
    let second = world.add_node("b");
    report(&mut world, second, |_| LocalHealth {
        unreachable: true,
        ..LocalHealth::new(false, "timeout".to_owned())
    });
    assert_eq!(open(&world), Some((server(1), 1)));
    for (epoch, primary) in [(1, 2), (2, 1)] {
        report(&mut world, 1, |last| LocalHealth::new(last == primary, String::new()));
        release(&mut world, epoch, 1);
        release(&mut world, epoch, second);
        assert_eq!(open(&world), Some((server(primary), epoch + 1)));
    }
}

#[test]
fn flapping_writer_returns_at_once() {
    let mut world = open_world();
    (2..=3).for_each(|last| vote(&mut world, last, false));
    for epoch in 1..=5 {
        vote(&mut world, 1, false);
        release(&mut world, epoch, 1);
        world.wait(1);
        vote(&mut world, 1, true);
        assert_eq!(open(&world), Some((server(1), epoch + 1)));
    }
}

#[test]
fn writer_stays_while_one_node_reaches_it() {
    let mut world = open_world();
    for node in ["b", "c"].map(|name| world.add_node(name)) {
        report(&mut world, node, |last| LocalHealth {
            unreachable: last == 1,
            ..LocalHealth::new(last != 1, String::new())
        });
        vote(&mut world, 1, true);
    }
    assert_eq!(open(&world), Some((server(1), 1)));
    vote(&mut world, 1, false);
    assert_eq!(open(&world), None);
}
