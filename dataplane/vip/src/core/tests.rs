//! The ARP rate, planned moves and upgrades of three nodes on a perfect segment. The simulation crate tests ownership.

mod released;

use guideway_plan::values::Announce;

use super::*;

const TICK: Duration = Duration::from_millis(10);

fn assignment(last: u8) -> Assignment {
    Assignment {
        address: [192, 0, 2, last].into(),
        announce: Announce::Layer2,
        interface: None,
        order: [1, 2, 3].map(NodeId).into(),
        impaired: Vec::new(),
        owner: None,
        epoch: 0,
        move_to: None,
        placement: Vec::new(),
        hook: None,
    }
}

fn start(node: u64, addresses: u8) -> Segment {
    let nodes = [1, 2, 3].map(NodeId);
    let mut segment = Segment::new(
        (NodeId(node), Incarnation(1)),
        Mac::default(),
        10 * TICK,
        Duration::ZERO,
    );
    segment.set_membership(&Membership {
        members: nodes.into(),
        voters: nodes.into(),
        caught_up: true,
        ..Membership::default()
    });
    segment.set_addresses((0..addresses).map(|last| (assignment(last), true)));
    segment.set_installed(|_| true);
    segment
}

/// Node 1 takes all addresses, and fails after ten seconds. Returns the most packets that a node sent in one second.
fn peak_rate(addresses: u8) -> usize {
    let mut nodes = [1, 2, 3].map(|node| start(node, addresses));
    let (mut sent, mut announced) = ([const { Vec::new() }; 3], BTreeSet::new());
    for tick in 0..1600 {
        for node in usize::from(tick >= 1000)..3 {
            let actions = nodes[node].step(tick * TICK);
            sent[node].push(actions.announcements.len() + actions.probes.len());
            announced.extend(
                actions
                    .announcements
                    .into_iter()
                    .filter(|_| (1000..1050).contains(&tick)),
            );
            if let Some(heartbeat) = actions.heartbeat {
                nodes.iter_mut().for_each(|peer| peer.receive(&heartbeat, tick * TICK));
            }
        }
    }
    assert_eq!(
        announced.len(),
        usize::from(addresses),
        "every address is announced within 500 ms"
    );
    let rates = sent
        .iter()
        .flat_map(|ticks| ticks.windows(100))
        .map(|second| second.iter().sum());
    rates.max().unwrap_or(0)
}

#[test]
fn arp_rate_stays_below_the_limit_of_switches() {
    for addresses in [1, 6, 8] {
        assert!(
            peak_rate(addresses) < 15,
            "{addresses} addresses: {} a second",
            peak_rate(addresses)
        );
    }
}

#[test]
fn many_addresses_are_not_delayed() {
    assert!(peak_rate(40) >= 40);
}

#[test]
fn first_owner_continues_from_the_assigned_epoch_and_reports_no_failover() {
    let mut nodes = [1, 2, 3].map(|node| start(node, 0));
    for node in &mut nodes {
        node.set_addresses([(
            Assignment {
                epoch: 7,
                ..assignment(0)
            },
            true,
        )]);
        node.set_installed(|_| true);
    }
    let (mut now, mut roles) = (Duration::ZERO, [None; 3]);
    for (running, owner, epoch, reason) in [(0..3, 0, 8, MoveReason::Assigned), (1..3, 1, 9, MoveReason::OwnerLost)] {
        for node in running.cycle().take(900) {
            now += TICK / 3;
            if let Some(heartbeat) = nodes[node].step(now).heartbeat {
                roles[node] = heartbeat.records.first().map(|record| record.role);
                nodes.iter_mut().for_each(|peer| peer.receive(&heartbeat, now));
            }
        }
        assert_eq!(
            roles[owner],
            Some(Role::Owner {
                epoch,
                reason,
                handover: None
            })
        );
    }
}

#[test]
fn planned_move_waits_for_its_target() {
    let mut nodes = [1, 2, 3].map(|node| start(node, 1));
    let placed = |move_to: Option<u64>| Assignment {
        placement: [1, 3, 2].map(NodeId).into(),
        move_to: move_to.map(NodeId),
        ..assignment(0)
    };
    let mut now = Duration::ZERO;
    // What the owner and the target see of the move, and who then has the address.
    for (of_owner, of_target, holder) in [(None, None, 0), (Some(3), None, 0), (Some(3), Some(3), 2)] {
        nodes[0].set_addresses([(placed(of_owner), true)]);
        nodes[2].set_addresses([(placed(of_target), true)]);
        for node in (0..3).cycle().take(900) {
            now += TICK / 3;
            if let Some(heartbeat) = nodes[node].step(now).heartbeat {
                nodes.iter_mut().for_each(|peer| peer.receive(&heartbeat, now));
            }
        }
        let holders: Vec<usize> = (0..3).filter(|node| nodes[*node].leases().count() == 1).collect();
        assert_eq!(holders, [holder], "{of_owner:?} {of_target:?}");
    }
}

#[test]
fn slow_upgrade_keeps_only_the_addresses_that_are_still_on_the_interface() {
    let mut nodes = [1, 2, 3].map(|node| start(node, 2));
    let mut now = Duration::ZERO;
    for node in (0..3).cycle().take(900) {
        now += TICK / 3;
        if let Some(heartbeat) = nodes[node].step(now).heartbeat {
            nodes.iter_mut().for_each(|peer| peer.receive(&heartbeat, now));
        }
    }
    assert_eq!(nodes[0].leases().count(), 2);

    let (mut upgraded, renewed, later) = (start(1, 2), assignment(0).address, now + 2 * LEASE);
    upgraded.restore(nodes[0].snapshot(), later, |address| address == renewed);
    upgraded.step(later);
    assert_eq!(upgraded.leases().collect::<Vec<_>>(), [renewed]);
    assert_eq!(upgraded.renewable_until(), None, "it listens for another owner first");
}

/// Node 1 owns the address and then has no leader. The others have one for so many ticks longer. Returns the owners in the end.
fn owners_after_leader_loss(peers_lag: u32) -> Vec<usize> {
    const LOSS: u32 = 300;
    let mut nodes = [1, 2, 3].map(|node| start(node, 1));
    for tick in 0..1000 {
        for node in 0..3 {
            let has_leader = tick < LOSS + if node == 0 { 0 } else { peers_lag };
            nodes[node].set_leader_lost(!has_leader);
            if let Some(heartbeat) = nodes[node].step(tick * TICK).heartbeat {
                (nodes.iter_mut()).for_each(|peer| peer.receive_with_leader(&heartbeat, has_leader, tick * TICK));
            }
        }
    }
    (1..=3).filter(|node| nodes[node - 1].leases().count() == 1).collect()
}

#[test]
fn owner_without_a_leader_yields_only_to_a_node_that_has_one() {
    assert_eq!(owners_after_leader_loss(1000), [2]);
    assert_eq!(owners_after_leader_loss(100), [1], "all have lost it");
}

/// The switch passes nothing between two nodes. Node 2 takes the address too, and gives it up because only node 1 reaches the witness.
#[test]
fn neighbors_return_to_the_owner_after_an_unheard_node_has_given_up() {
    let (mut nodes, mut announcers) = ([1, 2].map(|node| start(node, 1)), Vec::new());
    for tick in 0..1500 {
        let now = tick * TICK;
        if tick == 1100 {
            nodes[1].set_addresses([(assignment(0), false)]);
            nodes[1].set_installed(|_| false);
        }
        nodes[1].set_leader_lost(tick >= 600);
        for node in 0..2 {
            nodes[node].witnessed(now);
            let actions = nodes[node].step(now);
            announcers.extend(actions.announcements.iter().map(|_| node + 1));
            if let Some(heartbeat) = actions.heartbeat.filter(|_| tick < 600) {
                nodes[1 - node].receive_with_leader(&heartbeat, true, now);
            }
        }
    }
    assert_eq!(nodes.each_ref().map(|node| node.leases().count()), [1, 0]);
    assert!(announcers.contains(&2));
    assert_eq!(announcers.last(), Some(&1));
}
