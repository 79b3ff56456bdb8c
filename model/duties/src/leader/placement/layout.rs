//! Chooses each address's node by local search, starting from where the addresses are.
//!
//! A move must lower the address's [`Cost`]. That also lowers a total over all addresses, so moves end, and none is undone.

use std::collections::{BTreeMap, BTreeSet};

use guideway_plan::NodeId;

use super::stability::Stability;
use super::{Address, Placement};

/// The cost of an address on a node, most important first: the addresses there that share a user and a family with it, those that
/// share a user, the node's rank in the preference, and all addresses there.
type Cost = [i64; 4];

pub(super) struct Layout<'a, F> {
    addresses: &'a [Address],
    stability: F,
    /// By address, the others that share a user with it.
    siblings: Vec<BTreeSet<usize>>,
    /// By address, where it is or is going.
    locations: Vec<Option<NodeId>>,
    loads: BTreeMap<NodeId, i64>,
}

impl<'a, F: Fn(&Address, NodeId) -> Stability> Layout<'a, F> {
    pub(super) fn new(addresses: &'a [Address], stability: F) -> Self {
        let mut layout = Layout {
            addresses,
            stability,
            siblings: siblings(addresses),
            locations: vec![None; addresses.len()],
            loads: BTreeMap::new(),
        };
        for (index, address) in addresses.iter().enumerate() {
            let moving = address.placement.move_to.filter(|to| layout.may_move(address, *to));
            let expected = || {
                let nodes = address.placement.nodes.iter().copied();
                nodes.min_by_key(|node| layout.class(address, *node))
            };
            if let Some(node) = moving.or(address.owner).or_else(expected) {
                layout.locate(index, node);
            }
        }
        for index in 0..addresses.len() {
            if layout.locations[index].is_none()
                && let Some(node) = layout.ranked(index, |_| 0).first()
            {
                layout.locate(index, *node);
            }
        }
        layout
    }

    /// Adds the moves with the greatest gain, until `limit` are in progress.
    pub(super) fn plan_moves(&mut self, limit: usize) {
        let indexes = 0..self.addresses.len();
        let mut settled: BTreeSet<usize> = indexes.filter(|index| self.move_to(*index).is_none()).collect();
        while self.addresses.len() - settled.len() < limit {
            let moves = settled.iter().filter_map(|index| self.best_move(*index));
            let Some((_, index, node)) = moves.min() else { return };
            self.locate(index, node);
            settled.remove(&index);
        }
    }

    /// By address. The first successors of one node's addresses are spread too, so that a failover is even without the leader.
    pub(super) fn placements(&self) -> Vec<Placement> {
        let mut inherited: BTreeMap<(Option<NodeId>, NodeId), i64> = BTreeMap::new();
        let place = |(index, address): (usize, &Address)| {
            let location = self.locations[index];
            let mut nodes = self.ranked(index, |node| inherited.get(&(location, node)).copied().unwrap_or(0));
            // An unstable owner keeps the address, but must not get it back first.
            let first = location.filter(|node| self.class(address, *node) == 0 || address.owner.is_none());
            nodes.sort_by_key(|node| Some(*node) != first);
            if let Some(successor) = nodes.iter().find(|node| Some(**node) != location) {
                *inherited.entry((location, *successor)).or_default() += 1;
            }
            let unstable = nodes.iter().copied().filter(|node| self.class(address, *node) > 0);
            Placement {
                unstable: unstable.collect(),
                move_to: self.move_to(index),
                nodes,
            }
        };
        self.addresses.iter().enumerate().map(place).collect()
    }

    fn move_to(&self, index: usize) -> Option<NodeId> {
        let owner = self.addresses[index].owner?;
        self.locations[index].filter(|node| *node != owner)
    }

    fn may_move(&self, address: &Address, to: NodeId) -> bool {
        address.owner.is_some()
            && address.is_routed
            && address.standbys.contains(&to)
            && (self.stability)(address, to) == Stability::Stable
    }

    /// The change in cost, the address and the target, if some move lowers the cost.
    fn best_move(&self, index: usize) -> Option<(Cost, usize, NodeId)> {
        let address = &self.addresses[index];
        let targets = address.order.iter().copied().filter(|to| self.may_move(address, *to));
        let to = targets.min_by_key(|to| (self.cost(index, *to), preference(address, *to)))?;
        let (old, new) = (self.cost(index, address.owner?), self.cost(index, to));
        (new < old).then(|| (std::array::from_fn(|part| new[part] - old[part]), index, to))
    }

    /// Every member, best first, as if each had `extra` more addresses.
    fn ranked(&self, index: usize, extra: impl Fn(NodeId) -> i64) -> Vec<NodeId> {
        let address = &self.addresses[index];
        let mut nodes = address.order.clone();
        nodes.sort_by_cached_key(|node| {
            let mut cost = self.cost(index, *node);
            cost[3] += extra(*node) * i64::from(address.policy.spread);
            (self.class(address, *node), cost, preference(address, *node))
        });
        nodes
    }

    /// Nodes of a lower class take an address first.
    fn class(&self, address: &Address, node: NodeId) -> u8 {
        match (self.stability)(address, node) {
            Stability::Stable | Stability::Unproven => 0,
            Stability::Recovering => 1,
            Stability::Faulty => 2,
        }
    }

    fn cost(&self, index: usize, node: NodeId) -> Cost {
        let address = &self.addresses[index];
        if !address.policy.spread {
            return [0, 0, preference(address, node), 0];
        }
        let (mut same_family, mut siblings) = (0, 0);
        for other in self.siblings[index]
            .iter()
            .filter(|other| self.locations[**other] == Some(node))
        {
            same_family += i64::from(self.addresses[*other].address.is_ipv4() == address.address.is_ipv4());
            siblings += 1;
        }
        let load = self.loads.get(&node).copied().unwrap_or(0) - i64::from(self.locations[index] == Some(node));
        let is_other = !address.policy.preferred.contains(&node);
        [same_family, siblings, is_other.into(), load]
    }

    fn locate(&mut self, index: usize, node: NodeId) {
        if let Some(previous) = self.locations[index].replace(node) {
            *self.loads.entry(previous).or_default() -= 1;
        }
        *self.loads.entry(node).or_default() += 1;
    }
}

/// The node's position in `preferredNodes`; all others share the last.
fn preference(address: &Address, node: NodeId) -> i64 {
    let earlier = address.policy.preferred.iter().take_while(|other| **other != node);
    earlier.map(|_| 1).sum()
}

fn siblings(addresses: &[Address]) -> Vec<BTreeSet<usize>> {
    let mut by_user: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, address) in addresses.iter().enumerate() {
        for user in &address.users {
            by_user.entry(*user).or_default().push(index);
        }
    }
    let of_address = |(index, address): (usize, &Address)| {
        let all = address.users.iter().flat_map(|user| &by_user[user]);
        all.copied().filter(|other| *other != index).collect()
    };
    addresses.iter().enumerate().map(of_address).collect()
}
