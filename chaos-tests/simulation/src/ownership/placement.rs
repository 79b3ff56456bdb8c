//! `placement: {spread: true}`: the leader's placer and the nodes' cores, through rolling reboots, a flapping node and leader changes.
//!
//! After a stable period the addresses must be spread, and a flapping node must never get one.

use std::collections::BTreeSet;
use std::time::Duration;

use guideway_duties::leader::placement::{Address, Member, Observation, Placement, Placer, Policy};
use guideway_plan::Incarnation;
use guideway_plan::floating::MoveReason;
use guideway_resources::meta::UnixMillis;

use super::segment::{Network, assignments, id};
use super::{Fault, draw};

const TICK: Duration = Duration::from_millis(200);
const FAILBACK_AFTER: Duration = Duration::from_secs(5);
/// The deadline for all moves after that.
const MOVES: Duration = Duration::from_secs(3);
/// How long a node is down, and how long a flapping one is up.
const OUTAGE: Duration = Duration::from_secs(3);
/// The user of each address.
const USERS: [usize; 7] = [0, 0, 0, 1, 1, 2, 3];

/// A broken part, as a negative control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// The leader does not wait for `failbackAfter`.
    NoDamping,
    /// No planned move reaches the nodes.
    NoMoves,
}

/// A broken rule, with the holders of each address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An address has no single holder, the loads differ by more than one, or a user's addresses share a node.
    NotSpread(Vec<Vec<usize>>),
    /// This flapping node has an address.
    Attracted(usize, Vec<Vec<usize>>),
}

struct World {
    network: Network,
    control: Option<Control>,
    placer: Placer,
    /// Stands in for the replicated state.
    state: Observation,
}

/// Runs one scenario on three or five nodes, depending on the seed.
///
/// # Errors
/// The first violation.
pub fn run(seed: u64, control: Option<Control>) -> Result<(), Violation> {
    let count = [3, 3, 5][draw(seed, 0, 0, 3)];
    let mut world = World::new(count, control);
    let fault = |step| [Fault::PowerCut, Fault::Kill, Fault::Cut, Fault::Drain][draw(seed, step, 1, 4)];
    // The ARP rate limit delays the probes of new addresses.
    world.run(FAILBACK_AFTER + MOVES);
    world.check_spread()?;
    for (step, node) in (0..).zip(0..count) {
        world.bounce((node + draw(seed, 0, 2, count)) % count, fault(step));
        world.run(TICK * 5);
    }
    world.run(FAILBACK_AFTER + MOVES);
    world.check_spread()?;
    let flapping = draw(seed, 0, 3, count);
    for step in 10..13 {
        world.bounce(flapping, fault(step));
        if draw(seed, step, 4, 2) == 0 {
            world.placer = Placer::default();
        }
        world.run(OUTAGE);
        if world.holders().iter().any(|holders| holders.contains(&flapping)) {
            return Err(Violation::Attracted(flapping, world.holders()));
        }
    }
    world.run(FAILBACK_AFTER + MOVES);
    world.check_spread()
}

impl World {
    fn new(count: usize, control: Option<Control>) -> World {
        let assignments = assignments(u8::try_from(USERS.len()).unwrap_or(0), count);
        let addresses = assignments.iter().zip(USERS).map(|(assignment, user)| Address {
            address: assignment.address,
            policy: Policy {
                spread: true,
                preferred: Vec::new(),
                failback_after: if control == Some(Control::NoDamping) {
                    TICK
                } else {
                    FAILBACK_AFTER
                },
            },
            users: vec![user],
            order: assignment.order.clone(),
            owner: None,
            is_routed: true,
            failover: None,
            standbys: BTreeSet::new(),
            faulty: BTreeSet::new(),
            placement: Placement::default(),
        });
        World {
            state: Observation {
                members: [].into(),
                addresses: addresses.collect(),
            },
            network: Network::new(count, assignments, None),
            control,
            placer: Placer::default(),
        }
    }

    fn bounce(&mut self, node: usize, fault: Fault) {
        self.network.set_fault(node, Some(fault));
        self.run(OUTAGE);
        self.network.set_fault(node, None);
    }

    fn run(&mut self, time: Duration) {
        let end = self.network.now() + time;
        while self.network.now() < end {
            self.observe();
            for (ip, placement) in self.placer.place(&self.state, self.network.now()) {
                if let Some(address) = self.state.addresses.iter_mut().find(|address| address.address == ip) {
                    address.placement = placement;
                }
            }
            let (addresses, moves) = (&self.state.addresses, self.control != Some(Control::NoMoves));
            self.network.assign(|index, assignment| {
                let placement = &addresses[index].placement;
                assignment.placement.clone_from(&placement.nodes);
                assignment.move_to = placement.move_to.filter(|_| moves);
            });
            self.network.run(TICK);
        }
    }

    /// Records the healthy nodes' reports. A node with [`Fault::Cut`] stays live, and reports that it has no carrier.
    fn observe(&mut self) {
        let (mut standbys, mut reports) = (BTreeSet::new(), Vec::new());
        for node in 0..self.network.size() {
            let fault = self.network.fault(node);
            let member = Member {
                is_available: matches!(fault, None | Some(Fault::Cut)),
                uptime: (Incarnation(1), UnixMillis(0)),
            };
            self.state.members.insert(id(node), member);
            if fault.is_none() {
                standbys.insert(id(node));
                reports.extend(self.network.core(node).reports());
            }
        }
        for address in &mut self.state.addresses {
            let reports = reports.iter().filter(|(ip, _)| *ip == address.address);
            let owner = reports
                .filter_map(|(_, report)| report.owner)
                .max_by_key(|owner| owner.epoch);
            if let Some(owner) = owner.filter(|owner| Some(owner.node) != address.owner) {
                let loser = address
                    .owner
                    .replace(owner.node)
                    .filter(|_| owner.reason == MoveReason::OwnerLost);
                (address.failover, address.placement.move_to) = (loser.map(|node| (owner.epoch, node)), None);
            }
            address.standbys.clone_from(&standbys);
            address.faulty = (address.order.iter().copied().filter(|node| !standbys.contains(node))).collect();
        }
    }

    fn holders(&self) -> Vec<Vec<usize>> {
        self.network.holders().into_iter().map(|(_, nodes)| nodes).collect()
    }

    fn check_spread(&self) -> Result<(), Violation> {
        let holders = self.holders();
        let load = |node| holders.iter().filter(|nodes| nodes[..] == [node]).count();
        let loads: Vec<usize> = (0..self.network.size()).map(load).collect();
        let is_even = loads.iter().all(|one| loads.iter().all(|other| *one <= other + 1));
        let pairs: BTreeSet<_> = USERS.iter().zip(&holders).collect();
        if is_even && loads.iter().sum::<usize>() == USERS.len() && pairs.len() == USERS.len() {
            return Ok(());
        }
        Err(Violation::NotSpread(holders))
    }
}
