//! Promise: after any node is killed, its UDP flows keep their endpoints through another node, whether the pool changed
//! before the loss (pins) or after it (grace period).
//!
//! See docs/concepts/sessions.md. Each mechanism has a negative control. One node has too few ephemeral ports, and the flows
//! that it did open must survive too. `GUIDEWAY_SOAK` selects the long version.
//!
//! Needs root, which makes network namespaces, and the tools: ip.

use std::ops::RangeInclusive;

use guideway_chaos_tests::cluster::FaultyPart;
use guideway_chaos_tests::mesh::{Mesh, wait_pinned, wait_settled};
use guideway_chaos_tests::workload::flow_group::Round;
use guideway_chaos_tests::{Cluster, descriptors};

const NODES: [usize; 3] = [0, 1, 2];
const ENDPOINTS: u8 = 8;

/// The node with too few local ports, which is lost last.
const SHORT: usize = 2;

/// Clients of each node, with four flows each, and the local ports of the node that has too few.
fn size() -> (usize, RangeInclusive<u16>) {
    if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        // Twelve thousand flows.
        (1200, 40_000..=40_599)
    } else {
        (150, 40_000..=40_089)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    /// The endpoints changed, then the node was lost.
    ChangeThenKill,
    /// The node was lost, then the endpoints changed.
    KillThenChange,
}

#[test]
fn flows_of_a_lost_node_stay_with_their_endpoints() {
    for order in [Order::ChangeThenKill, Order::KillThenChange] {
        let moved = lose_each_node(order, None);
        assert_eq!(
            moved.moves(),
            0,
            "{order:?}: {} flows kept, moved by home: {:?}",
            moved.kept,
            moved.moved
        );
        assert!(moved.kept > 0);
    }
}

#[test]
fn without_pins_a_change_before_a_loss_moves_flows() {
    let moved = lose_each_node(Order::ChangeThenKill, Some(FaultyPart::PinsOff));
    assert_breaks(&moved);
}

#[test]
fn without_grace_a_change_after_a_loss_moves_flows() {
    let moved = lose_each_node(Order::KillThenChange, Some(FaultyPart::GraceOff));
    assert_breaks(&moved);
}

/// A fifth endpoint takes a fifth of the table rows, and so about a fifth of a node's flows.
fn assert_breaks(round: &Round) {
    let share = round.moves() as f64 / (round.moves() + round.kept) as f64;
    assert!(
        (0.1..0.3).contains(&share),
        "a table of four endpoints to which a fifth comes moves a fifth of its flows; this moved {share:.3}: {round:?}"
    );
}

/// Kills each node in turn, with a change before or after, and probes its flows through another node.
///
/// With an injected bug it stops at the first loss that moves flows. That need not be the first loss: after a barrier
/// timeout on a busy machine, the flows still use the old table.
fn lose_each_node(order: Order, part: Option<FaultyPart>) -> Round {
    descriptors::allow_all();
    let (clients, few_ports) = size();
    let mut cluster = Cluster::start_with_fault(part, few_ports);
    let mut mesh = Mesh::start(&cluster, ENDPOINTS, &[(0, 1), (1, 1), (2, 1), (3, 1)]);
    mesh.open(&cluster, clients, Some(SHORT));
    assert!(mesh.served() < mesh.flows(), "node {SHORT} has a port for every flow");
    // Flows that open later at a fallback endpoint are pinned only after a delay.
    mesh.give_up_unserved();
    let mut all = Round::default();
    for lost in NODES {
        let others: Vec<usize> = NODES.into_iter().filter(|index| *index != lost).collect();
        let mut set = mesh.set().to_vec();
        set.push((4 + lost, 1));
        match order {
            Order::ChangeThenKill => {
                mesh.put(&cluster.api(others[0]), &set);
                wait_settled(&cluster, &NODES);
                wait_pinned(&cluster, &NODES);
                cluster.kill(lost);
            }
            Order::KillThenChange => {
                cluster.kill(lost);
                cluster.leader(&others);
                wait_down(&cluster, others[0], lost);
                mesh.put(&cluster.api(others[0]), &set);
                wait_settled(&cluster, &others);
            }
        }
        let mut ways = NODES.to_vec();
        ways[lost] = others[0];
        let only_lost = mesh.ask_group_through(&cluster, lost, others[0]);
        // The surviving nodes' flows do not move, even with an injected bug.
        let rest = mesh.ask_through(&cluster, &ways, None);
        assert_eq!(rest.moves(), 0, "{order:?} {part:?}: {:?}", rest.moved);
        if part.is_some() && only_lost.moves() > 0 {
            return only_lost;
        }
        all.add(only_lost);
        cluster.restart(lost);
        wait_settled(&cluster, &NODES);
    }
    all
}

/// Waits until the cluster has agreed that the node is gone.
fn wait_down(cluster: &Cluster, ask: usize, lost: usize) {
    guideway_chaos_tests::wait::until("the loss is agreed", || {
        let live = cluster.node(lost).field(&cluster.api(ask), "/status/live")?;
        if live == false { Ok(()) } else { Err(live.to_string()) }
    });
}
