//! Places the floating addresses of pools with `spec.placement`: orders the nodes for each, and plans moves. Pure: time is passed in.
//!
//! The nodes still elect owners by heartbeats, and use the order only to choose a successor. `stability.rs` decides which nodes may
//! attract addresses, `layout.rs` which of them is best, and `observe.rs` translates from and to the replicated state.

mod layout;
mod observe;
mod stability;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use guideway_plan::{Incarnation, NodeId};
use guideway_resources::meta::UnixMillis;

use self::layout::Layout;
use self::stability::History;

/// Planned moves in progress; further ones wait. Switches limit ARP, and providers their APIs.
const MAX_MOVES: usize = 4;

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The members that have ever started.
    pub members: BTreeMap<NodeId, Member>,
    /// The addresses of all pools with `placement`.
    pub addresses: Vec<Address>,
}

/// One node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Whether it is live and not drained.
    pub is_available: bool,
    /// Its process, and when its liveness last changed. These reveal an outage between two observations.
    pub uptime: (Incarnation, UnixMillis),
}

/// One address.
#[derive(Clone, Debug)]
pub struct Address {
    /// The address.
    pub address: IpAddr,
    /// Its pool's `spec.placement`.
    pub policy: Policy,
    /// Numbers of the Gateways and Services that use it.
    pub users: Vec<usize>,
    /// Every member, in the order that breaks ties.
    pub order: Vec<NodeId>,
    /// Its owner.
    pub owner: Option<NodeId>,
    /// Whether traffic reaches the owner, which with a hook takes a while.
    pub is_routed: bool,
    /// If the last move was a failover: its epoch, and the node that lost the address.
    pub failover: Option<(u32, NodeId)>,
    /// The nodes that can take it now.
    pub standbys: BTreeSet<NodeId>,
    /// The nodes that have a problem with it.
    pub faulty: BTreeSet<NodeId>,
    /// What is stored.
    pub placement: Placement,
}

/// A pool's `spec.placement`.
#[derive(Clone, Debug)]
pub struct Policy {
    /// `spread`
    pub spread: bool,
    /// The members in `preferredNodes`.
    pub preferred: Vec<NodeId>,
    /// `failbackAfter`
    pub failback_after: Duration,
}

/// An address's `status.placement`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The order of succession.
    pub nodes: Vec<NodeId>,
    /// The nodes with a current or recent fault.
    pub unstable: BTreeSet<NodeId>,
    /// The target of a planned move. The state clears it when the address has moved.
    pub move_to: Option<NodeId>,
}

/// The leader's memory of faults, for one term. A new leader waits for `failbackAfter` again.
#[derive(Debug, Default)]
pub struct Placer {
    history: History,
}

impl Placer {
    /// Returns the placements that differ from the stored ones. `now` is a reading of a monotonic clock.
    pub fn place(&mut self, observation: &Observation, now: Duration) -> Vec<(IpAddr, Placement)> {
        self.history.observe(observation, now);
        let mut layout = Layout::new(&observation.addresses, |address, node| {
            self.history.stability(address, node, now)
        });
        layout.plan_moves(MAX_MOVES);
        let placements = observation.addresses.iter().zip(layout.placements());
        let changed = placements.filter(|(address, placement)| address.placement != *placement);
        changed
            .map(|(address, placement)| (address.address, placement))
            .collect()
    }
}
