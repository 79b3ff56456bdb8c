//! Reads an [`Observation`] from the replicated state, and turns placements into a command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use guideway_plan::NodeId;
use guideway_plan::floating::{Assignment, MoveReason};
use guideway_resources::resource::{AddressUser, PlacementStatus};
use guideway_state::{Command, State};

use super::{Address, Member, Observation, Placement, Placer, Policy};

impl Placer {
    /// [`Placer::place`] for the replicated state. Returns a command if a placement must change.
    pub fn reconcile(&mut self, state: &State, now: Duration) -> Option<Command> {
        let name = |node: &NodeId| Some(state.node(*node)?.facts.name.clone());
        let placements = self.place(&observe(state), now).into_iter();
        let placements = placements.map(|(address, placement)| {
            let status = PlacementStatus {
                nodes: placement.nodes.iter().filter_map(name).collect(),
                unstable: placement.unstable.iter().filter_map(name).collect(),
                move_to: placement.move_to.as_ref().and_then(name),
            };
            (address, status)
        });
        let placements: Vec<_> = placements.collect();
        (!placements.is_empty()).then_some(Command::PlaceAddresses { placements })
    }
}

fn observe(state: &State) -> Observation {
    let drained: BTreeSet<NodeId> = state.draining_nodes().map(|(node, _)| node).collect();
    let members = state.serving_nodes().filter_map(|(node, record)| {
        let member = Member {
            is_available: record.live && !drained.contains(&node),
            uptime: (record.incarnation?, record.since),
        };
        Some((node, member))
    });
    let is_used = state.address_pools().any(|pool| pool.spec.placement.is_some());
    let assignments = if is_used {
        state.address_assignments()
    } else {
        Vec::new()
    };
    let mut users = BTreeMap::new();
    let addresses = (assignments.into_iter()).filter_map(|assignment| address(state, assignment, &mut users));
    Observation {
        members: members.collect(),
        addresses: addresses.collect(),
    }
}

/// `None` if its pool has no placement. `users` numbers the users of all addresses.
fn address<'a>(
    state: &'a State,
    assignment: Assignment,
    users: &mut BTreeMap<&'a AddressUser, usize>,
) -> Option<Address> {
    let address = assignment.address;
    let policy = state.address_pool_of(address)?.spec.placement.as_ref()?;
    let status = &state.floating_address(address)?.status;
    let node =
        |name: &String| (state.serving_nodes()).find_map(|(node, record)| (record.facts.name == *name).then_some(node));
    let report = |node: NodeId| state.node(node)?.addresses.get(&address);
    let owner = status.owner.as_ref().and_then(node);
    let of_owner = owner.and_then(report);
    let mut faulty: BTreeSet<NodeId> = assignment.impaired.into_iter().collect();
    faulty.extend(of_owner.iter().flat_map(|report| &report.unheard));
    let has_problem = |node: &&NodeId| report(**node).is_some_and(|report| report.problem.is_some());
    faulty.extend(assignment.order.iter().filter(has_problem));
    let failover = (status.last_move.as_ref())
        .filter(|last| matches!(last.reason, MoveReason::OwnerLost | MoveReason::OwnerBehind))
        .and_then(|last| Some((status.epoch, node(last.from.as_ref()?)?)));
    let number = |user: &'a AddressUser| {
        let next = users.len();
        *users.entry(user).or_insert(next)
    };
    let unstable = status.placement.iter().flat_map(|stored| &stored.unstable);
    Some(Address {
        address,
        policy: Policy {
            spread: policy.spread,
            preferred: policy.preferred_nodes.iter().filter_map(node).collect(),
            failback_after: policy.failback_delay(),
        },
        users: status.users.iter().map(AsRef::as_ref).map(number).collect(),
        order: assignment.order,
        owner,
        is_routed: assignment.hook.is_none()
            || (of_owner.and_then(|report| report.hook.as_ref())).is_some_and(|hook| hook.routed),
        failover,
        standbys: status.successors.iter().filter_map(node).collect(),
        faulty,
        placement: Placement {
            nodes: assignment.placement,
            unstable: unstable.filter_map(node).collect(),
            move_to: assignment.move_to,
        },
    })
}
