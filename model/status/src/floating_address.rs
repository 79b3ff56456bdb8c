//! Status of a FloatingAddress and of an IPAddressPool.

mod hook;

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_plan::Explanation;
use guideway_plan::floating::{AddressProblem, Assignment, BgpState, ProblemKind, WITHDRAWN};
use guideway_plan::node::NodeId;
use guideway_resources::level;
use guideway_resources::resource::{
    AddressMove, Announce, FloatingAddress, IpAddressPool, IpAddressPoolStatus, MoveReason,
};

use crate::condition::{ANNOUNCED, Derived, FAILOVER_READY, Stamp, enumerate, merge};
use crate::view::StateView;

const OWNED_TYPES: [&str; 2] = [ANNOUNCED, FAILOVER_READY];

/// The reason of an address that the nodes are still working on.
pub(crate) const PENDING: &str = "Pending";

/// The object with its derived status, and without a move request that is finished or impossible.
pub fn derive(state: &dyn StateView, stored: &FloatingAddress, mut stamp: Stamp) -> Option<FloatingAddress> {
    let address = stored.address()?;
    let pool = state.address_pool_of(address)?;
    let mut derived = stored.clone();
    let status = &mut derived.status;
    status.pool.clone_from(&pool.metadata.name);
    status.announce = pool.spec.announce;
    let home = state.home_of(address);
    status.home = home.map(|home| name(state, home));
    let assignment = state.assignment(address);
    let holders = holders(state, address);
    status.nodes = holders.iter().map(|node| name(state, *node)).collect();
    let owner = state.address_owner(address).filter(|_| status.announce.has_owner());
    status.owner = owner.map(|owner| name(state, owner.node));
    let standbys = assignment
        .as_ref()
        .map(|assignment| standbys(state, assignment, &holders));
    let standbys = standbys.filter(|_| status.announce.has_owner()).unwrap_or_default();
    status.successors = standbys.iter().map(|node| name(state, *node)).collect();
    let mut has_moved = false;
    if let Some((owner, to)) = owner.zip(status.owner.clone()) {
        let from = status.last_move.as_ref().map(|last| last.to.clone());
        has_moved = from.as_ref() != Some(&to);
        status.epoch = status.epoch.max(owner.epoch);
        if has_moved {
            // A node that starts cold may not know that the address had an owner before.
            let reason = match owner.reason {
                MoveReason::Assigned if from.is_some() => MoveReason::OwnerLost,
                MoveReason::Requested if home.is_some() => MoveReason::ReturnedHome,
                reason => reason,
            };
            let time = stamp.now;
            status.last_move = Some(AddressMove {
                time,
                from,
                to,
                reason,
                report: None,
            });
        }
    }
    status.hook =
        (pool.spec.hook.as_ref()).map(|name| hook::status(state, address, name, status.hook.take(), stamp.now));
    let is_over = |to: &String| has_moved || !status.successors.contains(to);
    status.placement.take_if(|_| pool.spec.placement.is_none());
    if let Some(placement) = &mut status.placement {
        placement.move_to.take_if(|to| is_over(to));
    }
    if (derived.spec.move_to)
        .take_if(|to| is_over(to) || pool.spec.placement.is_some())
        .is_some()
    {
        derived.metadata.generation = derived.metadata.generation.saturating_add(1);
        stamp.generation = derived.metadata.generation;
    }
    let conditions = assignment.map(|_| {
        let spare = holders.len() + standbys.len() > 1;
        vec![announced(state, address), failover_ready(state, address, spare)]
    });
    status.conditions = merge(
        &stored.status.conditions,
        &OWNED_TYPES,
        conditions.unwrap_or_default(),
        stamp,
    );
    Some(derived)
}

/// The status of a pool.
pub fn derive_pool(state: &dyn StateView, pool: &IpAddressPool) -> IpAddressPoolStatus {
    let all = state.index().allocations.all.iter();
    let assigned = u32::try_from(all.filter(|address| pool.contains(**address)).count()).unwrap_or(u32::MAX);
    let size = pool
        .spec
        .addresses
        .iter()
        .map(|range| range.size())
        .fold(0, u128::saturating_add);
    let available = i32::try_from(size.saturating_sub(assigned.into())).unwrap_or(i32::MAX);
    IpAddressPoolStatus {
        assigned,
        available: available.unsigned_abs(),
    }
}

/// Whether clients reach the cluster at an address that the nodes announce.
pub(crate) fn announced(state: &dyn StateView, address: IpAddr) -> Derived {
    let holders = holders(state, address);
    let mut problems = problems(state, address);
    // A node that gets no heartbeats takes the owner for a foreign host, so only the owner's own report counts.
    problems.retain(|one| holders.is_empty() || holders.contains(&one.node));
    let conflicts: Vec<_> = problems
        .iter()
        .filter(|one| one.problem.kind == ProblemKind::AddressInUse)
        .cloned()
        .collect();
    if let Some(failure) = failure(ANNOUNCED, &conflicts) {
        return failure;
    }
    let is_bgp = state.level() >= level::BGP_STATE
        && (state.address_pool_of(address)).is_some_and(|pool| pool.spec.announce == Announce::Bgp);
    if is_bgp && !holders.is_empty() {
        return advertised(state, address);
    }
    let mut reported = state
        .address_reports(address)
        .filter_map(|(_, report)| report.problem.as_ref());
    if is_bgp && reported.any(|problem| problem.message == WITHDRAWN) {
        return Derived::fails(ANNOUNCED, "EndpointsDown", WITHDRAWN);
    }
    if let Some(unrouted) = hook::unrouted(state, address) {
        return unrouted;
    }
    if !holders.is_empty() {
        let names: Vec<String> = holders.iter().map(|node| format!("{:?}", name(state, *node))).collect();
        return Derived::holds(
            ANNOUNCED,
            "Announced",
            format!("announced by node {}", enumerate(&names, ", ")),
        );
    }
    let drained: Vec<NodeId> = state.draining_nodes().map(|(node, _)| node).collect();
    let mut candidates = state
        .serving_nodes()
        .filter(|(node, record)| record.live && !drained.contains(node));
    if candidates.any(|(node, _)| problems.iter().all(|one| one.node != node)) {
        let message = match has_hook(state, address) {
            true => "waiting for a majority of the voters to elect an owner",
            false => "waiting for a node to announce it",
        };
        return Derived::fails(ANNOUNCED, PENDING, message);
    }
    failure(ANNOUNCED, &problems)
        .unwrap_or_else(|| Derived::fails(ANNOUNCED, "NoEligibleNode", "every node is down or drained"))
}

/// `Announced` for a BGP address that some node holds. The best state among the holders decides.
fn advertised(state: &dyn StateView, address: IpAddr) -> Derived {
    let holders = || {
        state
            .address_reports(address)
            .filter(|(_, report)| report.owner.is_some())
    };
    let best = holders().filter_map(|(_, report)| report.bgp.as_ref()).min();
    // A node that has seen no daemon may export the address in another way.
    let is_unknown = holders().any(|(_, report)| report.bgp.is_none());
    let best = best.filter(|best| !is_unknown || **best <= BgpState::Pending);
    let nodes = holders().filter(|(_, report)| report.bgp.as_ref() == best);
    let nodes: Vec<String> = nodes.map(|(node, _)| format!("{:?}", name(state, node))).collect();
    let nodes = enumerate(&nodes, ", ");
    let remedy = "set bgp.bird_socket or bgp.frr_socket to verify that it is advertised";
    match best {
        Some(BgpState::Advertised) => Derived::holds(
            ANNOUNCED,
            "Announced",
            format!("advertised to a BGP peer by node {nodes}"),
        ),
        Some(BgpState::Connected) => Derived::holds(
            ANNOUNCED,
            "BgpConnected",
            format!("on loopback of node {nodes}, where a BGP daemon has a TCP connection to a peer; {remedy}"),
        ),
        Some(BgpState::Pending) => Derived::fails(ANNOUNCED, PENDING, "waiting for a BGP daemon to advertise it"),
        Some(BgpState::QueryFailed(cause)) => Derived::unknown(
            ANNOUNCED,
            "BgpQueryFailed",
            format!("on loopback of node {nodes}, whose BGP daemon cannot be queried: {cause}"),
        ),
        Some(BgpState::NotAdvertised) => Derived::fails_with(
            ANNOUNCED,
            "NotAdvertised",
            Explanation::new(
                format!("the BGP daemon of node {nodes} does not advertise it"),
                "run `guideway bgp-config` again and reload the daemon",
            ),
        ),
        Some(BgpState::SessionsDown) => Derived::fails_with(
            ANNOUNCED,
            "BgpSessionsDown",
            Explanation::new(
                format!("node {nodes} has no established BGP session"),
                "check the daemon, its peers and the password",
            ),
        ),
        None => {
            let explanation = Explanation::new(
                format!("on loopback of node {nodes}, where no BGP daemon was seen"),
                "start one with the output of `guideway bgp-config`",
            );
            Derived::unknown(ANNOUNCED, "NoBgpDaemon", explanation.to_string()).explained(explanation)
        }
    }
}

/// Whether the address would survive the loss of a node, and every live node could take it.
pub(crate) fn failover_ready(state: &dyn StateView, address: IpAddr, has_spare: bool) -> Derived {
    let mut blocked = Vec::new();
    // A node without a usable interface sends no heartbeats, and its own problem says why.
    let sends = |kind: Option<ProblemKind>| {
        matches!(
            kind,
            None | Some(ProblemKind::AddressInUse | ProblemKind::NotListening | ProblemKind::HookFailed)
        )
    };
    let senders = || {
        let reports = state.address_reports(address);
        reports.filter(|(_, report)| sends(report.problem.as_ref().map(|problem| problem.kind)))
    };
    for (node, report) in senders() {
        for (other, _) in senders().filter(|(other, _)| report.unheard.contains(other)) {
            blocked.push(format!(
                "{:?} and {:?}",
                name(state, node.min(other)),
                name(state, node.max(other))
            ));
        }
    }
    blocked.sort();
    blocked.dedup();
    if !blocked.is_empty() {
        let remedy = if has_hook(state, address) {
            "allow UDP to failover.port between their peer.listen addresses"
        } else {
            "allow UDP broadcast (IPv6: multicast) to failover.port on the pool's interface, and check that the nodes share \
             a segment"
        };
        let cause = format!("no heartbeats pass between nodes {}", enumerate(&blocked, "; "));
        return Derived::fails_with(FAILOVER_READY, "HeartbeatsBlocked", Explanation::new(cause, remedy));
    }
    if let Some(failing) = hook::failing(state, address, FAILOVER_READY) {
        return failing;
    }
    failure(FAILOVER_READY, &problems(state, address)).unwrap_or_else(|| match has_spare {
        true => Derived::holds(FAILOVER_READY, "Ready", "another node can take over"),
        false => Derived::fails(
            FAILOVER_READY,
            "NoStandby",
            "no other node is live, ready and not drained",
        ),
    })
}

fn has_hook(state: &dyn StateView, address: IpAddr) -> bool {
    (state.address_pool_of(address)).is_some_and(|pool| pool.spec.announce == Announce::Hook)
}

fn holders(state: &dyn StateView, address: IpAddr) -> Vec<NodeId> {
    match state.address_pool_of(address).map(|pool| pool.spec.announce) {
        Some(Announce::Layer2 | Announce::Hook) => state
            .address_owner(address)
            .map(|owner| owner.node)
            .into_iter()
            .collect(),
        Some(Announce::Bgp) => {
            let holding = state
                .address_reports(address)
                .filter(|(_, report)| report.owner.is_some());
            holding.map(|(node, _)| node).collect()
        }
        Some(Announce::None) | None => Vec::new(),
    }
}

/// The eligible nodes that do not hold the address, in the order in which they would take it.
fn standbys(state: &dyn StateView, assignment: &Assignment, holders: &[NodeId]) -> Vec<NodeId> {
    let mut nodes = assignment.succession();
    nodes.retain(|node| !holders.contains(node) && state.ineligibility(*node, assignment.address).is_none());
    nodes.sort_by_key(|node| assignment.impaired.contains(node));
    nodes
}

/// A node's problem with an address.
#[derive(Clone)]
struct NodeProblem {
    node: NodeId,
    name: String,
    problem: AddressProblem,
}

fn problems(state: &dyn StateView, address: IpAddr) -> Vec<NodeProblem> {
    let problems = state.address_reports(address).filter_map(|(node, report)| {
        Some(NodeProblem {
            node,
            name: name(state, node),
            problem: report.problem.clone()?,
        })
    });
    problems.collect()
}

fn failure(condition: &'static str, problems: &[NodeProblem]) -> Option<Derived> {
    let kind = problems.iter().map(|one| one.problem.kind).min()?;
    let messages = (problems.iter()).map(|one| format!("node {:?}: {}", one.name, one.problem.message));
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in problems {
        nodes.entry(&one.problem.message).or_default().push(&one.name);
    }
    let causes = (nodes.iter()).map(|(message, names)| format!("on {}, {message}", enumerate(names, ", ")));
    let explanation = Explanation::new(enumerate(&Vec::from_iter(causes), "; "), "");
    Some(Derived::fails(condition, kind.reason(), enumerate(&Vec::from_iter(messages), "; ")).explained(explanation))
}

fn name(state: &dyn StateView, node: NodeId) -> String {
    state
        .node(node)
        .map(|record| record.facts.name.clone())
        .unwrap_or_default()
}
