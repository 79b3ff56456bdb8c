//! Placement on three nodes whose moves take one second. The simulation crate adds the election and faults.

use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FAILBACK: u64 = 60;

struct Cluster {
    placer: Placer,
    observation: Observation,
    now: Duration,
    moves: usize,
}

impl Cluster {
    /// One address for each entry of `users`, all on node 1.
    fn new(spread: bool, preferred: &[u64], users: &[usize]) -> Cluster {
        let member = Member {
            is_available: true,
            uptime: (Incarnation(1), UnixMillis(0)),
        };
        let address = |(last, user): (u8, &usize)| Address {
            address: [192, 0, 2, last].into(),
            policy: Policy {
                spread,
                preferred: preferred.iter().copied().map(NodeId).collect(),
                failback_after: Duration::from_secs(FAILBACK),
            },
            users: vec![*user],
            order: NODES.into(),
            owner: Some(NODES[0]),
            is_routed: true,
            failover: None,
            standbys: NODES.into(),
            faulty: BTreeSet::new(),
            placement: Placement::default(),
        };
        Cluster {
            placer: Placer::default(),
            observation: Observation {
                members: NODES.map(|node| (node, member)).into(),
                addresses: (0..).zip(users).map(address).collect(),
            },
            now: Duration::ZERO,
            moves: 0,
        }
    }

    fn step(&mut self) {
        self.now += Duration::from_secs(1);
        let mut changed: BTreeMap<_, _> = self.placer.place(&self.observation, self.now).into_iter().collect();
        for address in &mut self.observation.addresses {
            if let Some(placement) = changed.remove(&address.address) {
                address.placement = placement;
            }
        }
    }

    /// Returns each address's owner.
    fn run(&mut self, seconds: u64) -> Vec<u64> {
        for _ in 0..seconds {
            self.step();
            let before = self.moves;
            for address in &mut self.observation.addresses {
                if let Some(to) = address.placement.move_to.take() {
                    (address.owner, self.moves) = (Some(to), self.moves + 1);
                }
            }
            assert!(self.moves - before <= MAX_MOVES);
        }
        let owners = self.observation.addresses.iter().filter_map(|address| address.owner);
        owners.map(|owner| owner.0).collect()
    }
}

#[test]
fn layouts_need_the_fewest_moves() {
    /// `spread`, `preferredNodes`, and each address's user and final owner.
    type Case = (bool, &'static [u64], &'static [usize], &'static [u64]);
    let cases: [Case; 6] = [
        (true, &[], &[0, 1, 2, 3, 4, 5, 6, 7, 8], &[2, 3, 2, 3, 2, 3, 1, 1, 1]),
        (true, &[], &[0, 1, 1, 1], &[1, 2, 3, 1]),
        (true, &[3, 2], &[0, 1, 2, 3], &[3, 2, 3, 2]),
        (true, &[1], &[0, 0, 1, 2], &[2, 1, 1, 1]),
        (false, &[3, 2], &[0, 0], &[3, 3]),
        (false, &[1], &[0, 1], &[1, 1]),
    ];
    for (spread, preferred, users, expected) in cases {
        let mut cluster = Cluster::new(spread, preferred, users);
        assert_eq!(cluster.run(FAILBACK), vec![1; users.len()], "a new leader waits");
        assert_eq!(cluster.run(FAILBACK), expected, "{spread} {preferred:?} {users:?}");
        assert_eq!(cluster.moves, expected.iter().filter(|owner| **owner != 1).count());
    }
}

#[test]
fn new_addresses_and_their_successors_are_spread() {
    let mut cluster = Cluster::new(true, &[], &[0, 1, 2, 3, 4, 5]);
    (cluster.observation.addresses.iter_mut()).for_each(|address| address.owner = None);
    cluster.step();
    let orders = cluster.observation.addresses.iter();
    let orders: BTreeSet<&Vec<NodeId>> = orders.map(|address| &address.placement.nodes).collect();
    assert_eq!(orders.len(), 6, "each permutation once: {orders:?}");
}

#[test]
fn every_fault_restarts_the_wait() {
    let faults: [fn(&mut Observation, u32); 4] = [
        |seen, round| seen.members.get_mut(&NODES[1]).expect("a member").uptime.0 = Incarnation(u64::from(round) + 2),
        |seen, round| seen.addresses[0].failover = Some((round, NODES[1])),
        |seen, _| seen.addresses[0].faulty.extend([NODES[1]]),
        |seen, _| seen.members.values_mut().for_each(|member| member.is_available = false),
    ];
    for fault in faults {
        let mut cluster = Cluster::new(false, &[2], &[0]);
        cluster.step();
        for round in 0..3 {
            fault(&mut cluster.observation, round);
            cluster.step();
            cluster.observation.addresses[0].faulty.clear();
            (cluster.observation.members.values_mut()).for_each(|member| member.is_available = true);
            assert_eq!(cluster.run(FAILBACK - 2), [1]);
        }
        assert_eq!(cluster.run(4), [2]);
    }
}

#[test]
fn new_leader_keeps_an_unstable_node_last() {
    let mut cluster = Cluster::new(false, &[2], &[0]);
    cluster.observation.addresses[0].placement.unstable.insert(NODES[1]);
    cluster.step();
    assert_eq!(cluster.observation.addresses[0].placement.nodes, [1, 3, 2].map(NodeId));
}

#[test]
fn stuck_move_goes_to_the_next_node() {
    let mut cluster = Cluster::new(false, &[2, 3], &[0]);
    let mut targets = Vec::new();
    for _ in 0..FAILBACK + 20 {
        cluster.step();
        targets.extend(cluster.observation.addresses[0].placement.move_to);
    }
    targets.dedup();
    assert_eq!(targets, NODES[1..]);
}
