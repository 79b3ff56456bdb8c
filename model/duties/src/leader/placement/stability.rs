//! Flap damping: which nodes may attract an address.
//!
//! ```text
//!  Unproven ──── failbackAfter ────▶ Stable ◀──── failbackAfter ──── Recovering
//!      │                               │                              ▲      │
//!      └───────────── a fault ─────────┴────────▶ Faulty ── it ends ──┘      │
//!                                                   ▲─────── a fault ────────┘
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::NodeId;

use super::{Address, Member, Observation};

/// A planned move that takes longer is cancelled, and counts as a fault of its target.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

/// For this long a new address may move to an unproven node, since the election may have been faster than its placement.
const INITIAL_PERIOD: Duration = Duration::from_secs(10);

/// A node's fitness for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stability {
    /// It has had no fault for `failbackAfter`. Only such a node is the target of a planned move.
    Stable,
    /// No fault is known, but this leader has not watched it for that long.
    Unproven,
    /// It has had a fault within `failbackAfter`.
    Recovering,
    /// It cannot take the address.
    Faulty,
}

#[derive(Debug)]
struct NodeHistory {
    member: Member,
    first_seen: Duration,
    last_fault: Option<Duration>,
}

#[derive(Debug)]
struct AddressHistory {
    /// When it was first seen, if it was new then.
    created: Option<Duration>,
    failover: Option<(u32, NodeId)>,
    last_faults: BTreeMap<NodeId, Duration>,
    /// The target of the planned move, and when that was first seen.
    moving: Option<(NodeId, Duration)>,
}

/// Holds only the members and addresses of the last observation.
#[derive(Debug, Default)]
pub(super) struct History {
    nodes: BTreeMap<NodeId, NodeHistory>,
    addresses: BTreeMap<IpAddr, AddressHistory>,
}

impl History {
    pub(super) fn observe(&mut self, observation: &Observation, now: Duration) {
        self.nodes.retain(|node, _| observation.members.contains_key(node));
        for (node, member) in &observation.members {
            // What the previous leader knew.
            let was_unstable = |address: &Address| address.placement.unstable.contains(node);
            let history = self.nodes.entry(*node).or_insert_with(|| NodeHistory {
                member: *member,
                first_seen: now,
                last_fault: observation.addresses.iter().any(was_unstable).then_some(now),
            });
            if std::mem::replace(&mut history.member, *member) != *member || !member.is_available {
                history.last_fault = Some(now);
            }
        }
        let mut before = std::mem::take(&mut self.addresses);
        for address in &observation.addresses {
            let mut history = before.remove(&address.address).unwrap_or_else(|| AddressHistory {
                created: (address.owner.is_none() && address.placement.nodes.is_empty()).then_some(now),
                failover: address.failover,
                last_faults: BTreeMap::new(),
                moving: None,
            });
            // A node can lose an address on the data network while Raft sees nothing.
            if std::mem::replace(&mut history.failover, address.failover) != address.failover
                && let Some(loser) = address.failover.and_then(|(_, node)| self.nodes.get_mut(&node))
            {
                loser.last_fault = Some(now);
            }
            let known = history.moving;
            history.moving =
                (address.placement.move_to).map(|to| known.filter(|(target, _)| *target == to).unwrap_or((to, now)));
            let stuck = history.moving.filter(|(_, since)| now >= *since + MOVE_TIMEOUT);
            let faulty = address.faulty.iter().copied().chain(stuck.map(|(to, _)| to));
            history.last_faults.extend(faulty.map(|node| (node, now)));
            history.last_faults.retain(|node, _| self.nodes.contains_key(node));
            self.addresses.insert(address.address, history);
        }
    }

    pub(super) fn stability(&self, address: &Address, node: NodeId, now: Duration) -> Stability {
        let (Some(history), Some(own)) = (self.nodes.get(&node), self.addresses.get(&address.address)) else {
            return Stability::Faulty;
        };
        let is_recent = |time: Duration| now < time + address.policy.failback_after;
        let last_fault = history.last_fault.max(own.last_faults.get(&node).copied());
        let is_new = own.created.is_some_and(|created| now < created + INITIAL_PERIOD);
        if !history.member.is_available || address.faulty.contains(&node) {
            Stability::Faulty
        } else if last_fault.is_some_and(is_recent) {
            Stability::Recovering
        } else if is_recent(history.first_seen) && !is_new {
            Stability::Unproven
        } else {
            Stability::Stable
        }
    }
}
