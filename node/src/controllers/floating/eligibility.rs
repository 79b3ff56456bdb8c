//! Gives up the floating addresses whose traffic another node can carry and this one cannot.
//!
//! Each round the node looks for faults. While it has one, it asks its peers for theirs. If none responds, the fault may have cut off the
//! peer transport too; the heartbeats then decide, because an impaired owner hands a Layer 2 address only to a standby. A BGP
//! address is then withdrawn only if the node can serve none of its routes, or a peer has taken its NAT source addresses.

mod decision;
mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_forwarding::{HostProblem, support};
use guideway_model::floating::{ProblemKind, WITHDRAWN};
use guideway_model::node::BindAddress;
use guideway_model::resource::ForwardingMode;
use guideway_model::{Plan, State};
use guideway_vip::{Announcer, Reachability, View};
use tokio::sync::watch;
use tokio::time::Instant;

use self::decision::{Decision, Findings};
use self::probes::Probes;
use super::withdrawal;
use crate::data_path::{AddressFaults, DataPath, Fault};
use crate::rpc;

/// The time between rounds, and the timeout of a ping and of a request to a peer.
const ROUND: Duration = Duration::from_millis(400);
/// Endpoints of one route that are probed.
const MAX_ENDPOINTS: usize = 8;

/// A route on a floating address.
struct Target {
    address: IpAddr,
    route: String,
    endpoints: Vec<SocketAddr>,
    is_nat: bool,
}

pub(super) async fn follow(
    consensus: Consensus,
    data_path: DataPath,
    announcer: Arc<Announcer>,
    mut views: watch::Receiver<View>,
) {
    let (mut probes, mut decisions) = (Probes::default(), BTreeMap::<IpAddr, Decision>::new());
    while views.wait_for(|view| !view.reports.is_empty()).await.is_ok() {
        let (view, state) = (views.borrow().clone(), data_path.state());
        let targets = data_path.plan().map(|plan| targets(&plan, &view)).unwrap_or_default();
        probes.round(&data_path, &targets).await;
        let end = Instant::now() + ROUND;
        let found = find_faults(&data_path, &view, &targets, &probes);
        let able = found
            .iter()
            .filter(|(address, _)| view.reports[*address].problem.is_none());
        data_path.set_address_faults(
            able.map(|(address, findings)| (*address, findings.possible.clone()))
                .collect(),
        );
        decisions.retain(|address, _| found.contains_key(address));
        for (address, findings) in found {
            decisions.entry(address).or_default().observe(findings);
        }
        compare_with_peers(&consensus, &state, &mut decisions).await;
        let impaired = decisions.iter().filter_map(|(address, decision)| {
            Some((
                *address,
                format!("the node leaves the address to others, because {}", decision.cause()?),
            ))
        });
        let withdrawn = withdrawal::addresses(&state, data_path.plan().as_deref()).into_iter();
        announcer.set_impaired(
            impaired
                .chain(withdrawn.map(|address| (address, WITHDRAWN.to_owned())))
                .collect(),
        );
        if let Some(addresses) = data_path
            .block_on_forwarder(|forwarder| forwarder.peer_addresses())
            .await
        {
            announcer.set_peer_addresses(addresses);
        }
        tokio::time::sleep_until(end).await;
    }
}

fn targets(plan: &Plan, view: &View) -> Vec<Target> {
    let mut targets = Vec::new();
    for listener in &plan.listeners {
        let BindAddress::Exactly(address) = listener.socket.address else {
            continue;
        };
        let problem = view
            .reports
            .get(&address)
            .map(|report| report.problem.as_ref().map(|problem| problem.kind));
        if matches!(problem, None | Some(Some(ProblemKind::NoInterface))) {
            continue;
        }
        targets.extend(listener.service.routes().into_iter().map(|route| {
            let ready = route.pool.ready().filter_map(|entry| route.pool.address(entry));
            Target {
                address,
                route: format!("{}/{}", route.namespace, route.name),
                endpoints: ready.take(MAX_ENDPOINTS).collect(),
                is_nat: support::mode(route) == ForwardingMode::Nat && !support::preserves_client_address(route),
            }
        }));
    }
    targets
}

/// Includes addresses without an interface: a network manager takes the subnet from a link that has no carrier.
fn nat_listeners(plan: &Plan) -> BTreeSet<IpAddr> {
    let is_nat = |route| matches!(support::mode(route), ForwardingMode::Nat | ForwardingMode::Auto);
    let listeners = (plan.listeners.iter()).filter(|listener| listener.service.routes().into_iter().any(is_nat));
    listeners
        .filter_map(|listener| listener.socket.address.resolve(None))
        .collect()
}

/// Whether other nodes hold all of this node's source addresses of a family, so that it can open no NAT flow.
fn has_lost_sources(data_path: &DataPath, view: &View, is_ipv4: bool) -> bool {
    let (node, sources) = (data_path.node(), data_path.state().source_addresses());
    let own = (sources.iter()).filter(|(address, home)| **home == node && address.is_ipv4() == is_ipv4);
    let mut owners = own.map(|(address, _)| view.reports.get(address)?.owner).peekable();
    owners.peek().is_some() && owners.all(|owner| owner.is_some_and(|owner| owner.node != node))
}

fn find_faults(data_path: &DataPath, view: &View, targets: &[Target], probes: &Probes) -> BTreeMap<IpAddr, Findings> {
    let is_bypassed = data_path
        .forwarding()
        .forwarder
        .host_problems()
        .contains_key(&HostProblem::ProgramBypassed);
    // A source address serves every NAT listener, and a listener needs its node's source address, so they all move together.
    let mut nat = data_path.plan().map(|plan| nat_listeners(&plan)).unwrap_or_default();
    nat.extend(data_path.state().source_addresses().into_keys());
    let problem = |address| Some(view.reports.get(address)?.problem.as_ref()?.kind);
    let no_carrier = nat
        .iter()
        .find(|address| problem(*address) == Some(ProblemKind::NoCarrier));
    let isolated = nat.intersection(&probes.results.isolated).next();
    let links = [
        no_carrier.copied().map(Fault::NoCarrier),
        isolated.copied().map(Fault::Isolated),
    ];
    let mut found = BTreeMap::new();
    for address in view.reports.keys() {
        let links = links.iter().flatten().filter(|_| nat.contains(address)).cloned();
        let faults: BTreeSet<Fault> = links.chain(is_bypassed.then_some(Fault::Bypassed)).collect();
        found.insert(
            *address,
            Findings {
                possible: faults.clone(),
                faults,
                serves_nothing: targets.iter().any(|target| target.address == *address),
            },
        );
    }
    let without_source = [false, true].map(|is_ipv4| has_lost_sources(data_path, view, is_ipv4));
    for target in targets {
        let (findings, fault) = (found.entry(target.address).or_default(), || {
            Fault::Unreachable(target.route.clone())
        });
        let blocked = (probes.is_source_blocked(target)).then(|| Fault::SourceBlocked(target.route.clone()));
        let has_no_source = target.is_nat && without_source[usize::from(target.address.is_ipv4())];
        for fault in blocked.into_iter().chain(has_no_source.then_some(Fault::NoSource)) {
            findings.faults.insert(fault.clone());
            findings.possible.insert(fault);
        }
        let reachability = probes.reachability(target);
        findings.serves_nothing &= reachability == Reachability::Lost;
        match reachability {
            Reachability::Reached(()) => continue,
            Reachability::Lost => findings.faults.extend([fault()]),
            Reachability::Unknown => {}
        }
        findings.possible.insert(fault());
    }
    found
}

async fn compare_with_peers(consensus: &Consensus, state: &State, decisions: &mut BTreeMap<IpAddr, Decision>) {
    if !decisions.values().any(Decision::has_fault) {
        return decisions.values_mut().for_each(|decision| decision.conclude(false));
    }
    let is_drained = |node| state.draining_nodes().any(|(drained, _)| drained == node);
    let peers = state
        .serving_nodes()
        .filter(|(node, record)| *node != consensus.node_id() && record.live && !is_drained(*node));
    let requests: Vec<_> = peers
        .map(|(node, _)| rpc::address_faults(consensus, node, ROUND))
        .collect();
    let responses: Vec<Option<AddressFaults>> = futures_util::future::join_all(requests).await;
    let is_cut_off = !responses.is_empty() && responses.iter().all(Option::is_none);
    for assignment in state.address_assignments() {
        let Some(decision) = decisions.get_mut(&assignment.address) else {
            continue;
        };
        let mut peers = responses
            .iter()
            .flatten()
            .filter_map(|faults| faults.get(&assignment.address));
        let has_better_peer = peers.any(|peer| decision.is_better(peer));
        let may_yield_alone = assignment.announce.has_owner() || decision.yields_unasked();
        decision.conclude(has_better_peer || (is_cut_off && may_yield_alone));
    }
}
